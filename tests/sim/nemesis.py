"""Inject faults and administrative operations. Each public method is one, named as in the plan."""

from collections.abc import Callable
from functools import partial
from typing import Final

from msgspec.structs import replace

from parti_shard.errors import Failure
from parti_shard.ids import NO_MEMBER, MemberId, PartitionId
from parti_shard.state_machine.commands import (
    Command,
    DescribeMember,
    Intent,
    Pin,
    SetIntent,
    SetPolicy,
)
from parti_sidecar.storage.base import DiskFull, WriteFailed
from tests.sim.actors import Actor
from tests.sim.applications import WorkerBehaviour
from tests.sim.freezing import FREEZES, Freezing
from tests.sim.machine import Machine
from tests.sim.plan import draw_policy
from tests.sim.process import Process
from tests.sim.simulation import Simulation
from tests.sim.timeline import MS, S
from tests.support.memory_storage import DiskPart

SHORT_US: Final = (10 * MS, 800 * MS)
RESTARTS_MS: Final = 10_000  # longer than any restart and cut
MEMBERS_MIN: Final = 3  # removals leave at least this many
VOTERS_MIN: Final = 3  # needed before one may lose its disk
LONG_US: Final = (1 * S, 8 * S)


class Nemesis:
    """Injects random disruptions from the plan until the cluster is healed."""

    def __init__(self, sim: Simulation) -> None:
        self.sim = sim
        self.rng = sim.fork_rng("troubles")  # part of the seed: renaming it changes every run
        self._lost: set[MemberId] = set()  # members whose disk is gone
        self._mover: Machine | None = None
        self._flapping = False
        self.stopped = False  # if set, the scheduled ends of earlier faults do not happen
        self._plan_next()

    def _plan_next(self) -> None:
        plan = self.sim.plan
        if plan.disruptions:
            delay_us = self.rng.randint(*plan.disruption_every_us)
            self.sim.timeline.after(delay_us, self._happen)

    def _happen(self) -> None:
        if self.sim.healthy:
            return
        self._draw()
        self._plan_next()

    def _draw(self) -> None:
        name = self.rng.choice(self.sim.plan.disruptions)
        operation = FREEZES.get(name)
        freezing = Freezing(self.sim, self.rng)
        if freezing.during(operation) if operation else _DISRUPTIONS[name](self):
            self.sim.counts["fault: " + name] += 1
            self.sim.note(f"-- {name}")

    # -- helpers

    def _machine(self) -> Machine | None:
        up = [machine for machine in self.sim.machines if machine.is_up]
        return self.rng.choice(up) if up else None

    def _later(self, bounds_us: tuple[int, int], action: Callable[[], object]) -> None:
        self.sim.timeline.after(self.rng.randint(*bounds_us), lambda: self.stopped or action())

    # -- processes

    def kill(self) -> bool:
        return self._crash(power=False)

    def power_cut(self) -> bool:
        return self._crash(power=True)

    def _crash(self, *, power: bool) -> bool:
        machine = self._machine()
        if machine is None:
            return False
        machine.crash(power=power)
        self.sim.revive(machine)
        return True

    def pause(self) -> bool:
        return self._pause(SHORT_US)

    def long_pause(self) -> bool:
        return self._pause(LONG_US)

    def pause_leader(self) -> bool:
        leader = self.sim.leader()
        return leader is not None and self._freeze([leader], LONG_US)

    def stall_leader(self) -> bool:
        """Freeze the leader for up to two leases, if no other sidecar is frozen."""
        sim, ttl_us = self.sim, self.sim.plan.lease_ttl_ms * MS
        leader = sim.leader()
        if leader is None or any(process.paused for process in sim.processes()):
            return False
        sim.failover_checks.interrupted.add(leader.me)
        return self._freeze([leader], (ttl_us // 4, 2 * ttl_us))

    def lapse(self) -> bool:
        """Freeze an owner until just after its lease's end, and at times its worker for longer."""
        owners, leader = self.sim.raft_checks.canon.table.owner, self.sim.leader()
        fit = [(p, m) for p, m in self.sim.members() if p.me in owners and not p.paused]
        if not fit:
            return False
        process, member = self.rng.choice([each for each in fit if each[0] is not leader] or fit)
        left_us = (member.lease_remaining_ms(process.now_ms()) + 2) * MS
        if process.machine.worker is not None and self.rng.random() < 0.5:
            self._freeze([process.machine.worker], (left_us, left_us + 400 * MS))
        return self._freeze([process], (left_us, left_us + self.sim.plan.lease_ttl_ms * MS // 50))

    def common_lapse(self) -> bool:
        """Freeze the leader for about a lease, so that running sidecars lose theirs for a while."""
        leader, ttl_us = self.sim.leader(), self.sim.plan.lease_ttl_ms * MS
        return leader is not None and self._freeze([leader], (ttl_us * 3 // 4, ttl_us * 5 // 4))

    def flap(self) -> bool:
        """Freeze one sidecar again and again, each time for longer than its lease."""
        machine, ttl_us = self._machine(), self.sim.plan.lease_ttl_ms * MS
        if machine is None or self._flapping:
            return False
        self._flapping = True

        def freeze() -> None:
            if not self.sim.healthy and machine.process is not None:
                self._freeze([machine.process], (ttl_us * 5 // 4, ttl_us * 3 // 2))
                self._later((ttl_us * 7 // 4, ttl_us * 5 // 2), freeze)

        freeze()
        return True

    def _pause(self, bounds_us: tuple[int, int]) -> bool:
        machine = self._machine()
        if machine is None or machine.process is None:
            return False
        frozen: list[Actor] = [machine.process]
        if self.rng.random() < 0.4:  # pause the whole machine
            frozen += machine.applications()
        return self._freeze(frozen, bounds_us)

    def _freeze(self, actors: list[Actor], bounds_us: tuple[int, int]) -> bool:
        for actor in actors:
            actor.pause()
            self.sim.note(f"{actor.machine.name}: {type(actor).__name__} frozen")

        def resume() -> None:
            for actor in actors:
                actor.resume()

        self._later(bounds_us, resume)
        return True

    def new_address(self) -> bool:
        """Restart a voter at a new address.

        It is always the same voter: two that move while missing each other's updates never
        reconnect. It must also stay a voter: once replaced, it may know no current member, and none
        would contact its new address.
        """
        calm = self.sim.raft_checks.canon.table.policy.voter_replace_after_ms >= RESTARTS_MS
        if not calm or {"lost disk", "bit rot"} & set(self.sim.plan.disruptions):
            return False
        leader = self.sim.leader()
        machine = self._mover or self._machine()
        if leader is None or leader.member is None or machine is None or not machine.is_up:
            return False
        process = machine.process
        if process is None or process.me not in leader.member.replica.conf_state.voters:
            return False
        self._mover = machine
        machine.crash(power=True)
        machine.change_address()
        self.sim.revive(machine)
        return True

    # -- network

    def split(self) -> bool:
        machines = self.sim.machines
        side = set(self.rng.sample(range(len(machines)), self.rng.randint(1, len(machines) - 1)))
        for i, a in enumerate(machines):
            for j, b in enumerate(machines):
                if (i in side) != (j in side):
                    self._block(a, b)
        self._later(LONG_US, self._heal)
        return True

    def one_way_cut(self) -> bool:
        a, b = self.rng.sample(self.sim.machines, 2)
        self._block(a, b)
        self._later(LONG_US, self._heal)
        return True

    def isolate_leader(self) -> bool:
        leader = self.sim.leader()
        if leader is None:
            return False
        ways = self.rng.choice(((1, 0), (0, 1), (1, 1)))
        for other in self.sim.machines:
            if ways[0]:
                self._block(leader.machine, other)
            if ways[1]:
                self._block(other, leader.machine)
        self._later(LONG_US, self._heal)
        return True

    def isolate_member(self) -> bool:
        machine = self.rng.choice(self.sim.machines)
        for other in self.sim.machines:
            if other is not machine:
                self._block(machine, other)
                self._block(other, machine)
        self._later(LONG_US, self._heal)
        return True

    def _block(self, source: Machine, target: Machine) -> None:
        ends = [end for actor in self.sim.actors() for end in actor.ends]
        self.sim.network.block(source.name, target.name, ends)

    def _heal(self) -> None:
        self.sim.note("-- paths heal")
        self.sim.network.heal()

    def slow_path(self) -> bool:
        a, b = self.rng.sample(self.sim.machines, 2)
        self.sim.network.slow(a.name, b.name)
        self._later(LONG_US, self._heal)
        return True

    def reset_streams(self) -> bool:
        machine = self._machine()
        if machine is None or machine.process is None:
            return False
        ends = list(machine.process.ends)
        for end in self.rng.sample(ends, self.rng.randint(0, len(ends))):
            end.reset()
        return bool(ends)

    def lossy_frames(self) -> bool:
        self.sim.frames_lost = self.rng.choice((0.0, 0.02, 0.2))
        return self.sim.frames_lost > 0

    # -- disks

    def slow_disk(self) -> bool:
        machine = self._machine()
        if machine is None:
            return False
        machine.slow_disk = not machine.slow_disk
        return machine.slow_disk

    def slow_syncs(self) -> bool:
        """Make every sync slow until the cluster is healed, on all machines or on some."""
        sync_us, share = self.rng.choice((200 * MS, 600 * MS)), self.rng.choice((0.5, 1))
        for machine in self.sim.machines:
            if self.rng.random() < share:
                machine.slow_sync_us = max(machine.slow_sync_us, sync_us)
        return True

    def failed_sync(self) -> bool:
        machine = self._machine()
        if machine is None:
            return False
        machine.disk.fail_sync = WriteFailed("the disk does not sync")
        return True

    def failed_write(self) -> bool:
        machine = self._machine()
        if machine is None:
            return False
        machine.disk.fail_write = self.rng.choice((DiskFull("full"), WriteFailed("broken")))
        return True

    def bit_rot(self) -> bool:
        """Flip a bit while the machine is down. The sidecar must detect it and restart empty."""
        machine = self._expendable()
        if machine is None:
            return False
        machine.crash(power=True)
        part = self.rng.choice(tuple(DiskPart))
        disk = machine.disk
        present = {
            DiskPart.RECORDS: True,
            DiskPart.ROWS: bool(disk.image().rows),
            DiskPart.SNAPSHOTS: bool(disk.files),
            DiskPart.WITNESS: disk.witness is not None,
        }
        if present[part]:
            disk.flip_bit(part, self.rng.getrandbits(40))
        self.sim.revive(machine)
        return present[part]

    def lost_disk(self) -> bool:
        """Restart a machine under the same name with an empty disk, as a new member."""
        machine = self._expendable()
        if machine is None:
            return False
        machine.crash(power=True)
        machine.replace_disk()
        self.sim.revive(machine)
        return True

    def _expendable(self) -> Machine | None:
        """Return a machine that may lose its disk; none until the last lost voter is replaced."""
        machine, leader = self._machine(), self.sim.leader()
        if leader is None or leader.member is None or machine is None or machine.process is None:
            return None
        conf = leader.member.replica.conf_state
        knowing = [p.me for p, m in self.sim.members() if m.replica.conf_state == conf]
        if machine.process.member is None or not set(conf.voters) <= set(knowing):
            return None  # not while a voter is missing, or behind in the membership
        taken_in = self.sim.raft_checks.canon.table.members
        if conf.voters_outgoing or self._lost & {*conf.voters, *taken_in}:
            return None  # a pending change may make a lost member a voter
        if len(conf.voters) < VOTERS_MIN:
            return None  # losing one of two voters loses the quorum permanently
        self._lost.add(machine.process.me)
        return machine

    # -- applications and clocks

    def worker_crash(self) -> bool:
        machine = self._machine()
        if machine is None or machine.worker is None:
            return False
        machine.worker.die()
        self._later(LONG_US, partial(self.sim.bring_up, machine))
        return True

    def worker_replaced(self) -> bool:
        """Attach a new worker while the old one keeps running for a while."""
        return self._another_worker(WorkerBehaviour())

    def slow_worker(self) -> bool:
        slow = WorkerBehaviour((5 * MS, 400 * MS), (100 * MS, 1 * S), cannot_start=0.2)
        return self._another_worker(slow)

    def hanging_messages(self) -> bool:
        return self._another_worker(WorkerBehaviour(hangs=0.02))

    def release_withheld(self) -> bool:
        return self._another_worker(WorkerBehaviour(never_releases=True))

    def _another_worker(self, behaviour: WorkerBehaviour) -> bool:
        machine = self._machine()
        if machine is None:
            return False
        old = machine.worker
        self.sim.new_worker(machine, behaviour)
        if old is not None:
            self._later(SHORT_US, old.die)
        return True

    def worker_pause(self) -> bool:
        machine = self._machine()
        if machine is None or machine.worker is None:
            return False
        return self._freeze([machine.worker], LONG_US)

    def silent_worker(self) -> bool:
        return self._silence(None)

    def move_after_drop(self) -> bool:
        def move(process: Process) -> bool:
            table = self.sim.raft_checks.canon.table
            owned = [each for each in range(table.partitions) if table.owner[each] == process.me]
            target = self.rng.choice([each for each in table.members if each != process.me])
            return bool(owned) and self._propose(Pin(PartitionId(self.rng.choice(owned)), target))

        return self._silence(move)

    def drain_after_drop(self) -> bool:
        def drain(process: Process) -> bool:
            self._later((1 * S, 3 * S), partial(self._propose, SetIntent(process.me, Intent.NONE)))
            return self._propose(SetIntent(process.me, Intent.DRAIN))

        return self._silence(drain)

    def stop_after_drop(self) -> bool:
        """Stop a follower's sidecar gracefully, as deleting the pod of a frozen worker does."""

        def stop(process: Process) -> bool:
            if process is self.sim.leader() or not self._may_leave(process):
                return False
            self.sim.failover_checks.interrupted.add(process.me)
            process.stop_gracefully(lambda: self.sim.revive(process.machine))
            return True

        return self._silence(stop)

    def _silence(self, operation: Callable[[Process], bool] | None) -> bool:
        """Freeze a worker until its sidecar has dropped it, and for up to a lease longer.

        `operation` follows soon after the drop, if the worker is still frozen then.
        """
        machine, ttl_us = self._machine(), self.sim.plan.lease_ttl_ms * MS
        worker = machine and machine.worker
        if not worker or not worker.alive or worker.paused or worker.end is None:
            return False
        process, end = machine.process, worker.end.peer
        silence_us = self.rng.randint(ttl_us // 5, ttl_us)
        process.after(silence_us, partial(process.drop_silent_worker, worker, end))

        def operate() -> None:
            if worker.paused and not process.router.worker_attached and operation(process):
                self.sim.counts[f"after a drop: {operation.__name__}"] += 1

        if operation is not None:
            process.after(silence_us + self.rng.randint(MS, ttl_us // 3), operate)
        return self._freeze([worker], (silence_us, silence_us + ttl_us))

    def client_crash(self) -> bool:
        machine = self._machine()
        if machine is None or machine.client is None:
            return False
        machine.client.die()
        self.sim.new_client(machine)
        return True

    def clock_drift(self) -> bool:
        machine = self.rng.choice(self.sim.machines)
        rate_ppm = self.sim.draw_rate_ppm(self.rng)
        machine.clock.set_rate(self.sim.timeline.now_us, rate_ppm)
        return True

    # -- operations

    def _propose(self, command: Command) -> bool:
        leader = self.sim.leader()
        if leader is None:
            return False
        newest = self.sim.raft_checks.canon.table.config_index
        planned_at = self.rng.choice((0, 0, newest, max(1, newest - 1)))
        leader.propose(command, _note_outcome(self.sim), planned_at=planned_at)
        return True

    def pin(self) -> bool:
        table = self.sim.raft_checks.canon.table
        member = self.rng.choice((NO_MEMBER, *table.members))
        return self._propose(Pin(PartitionId(self.rng.randrange(table.partitions)), member))

    def intent(self) -> bool:
        member = self.rng.choice(self.sim.member_ids())
        intent = self.rng.choice((Intent.NONE, Intent.NONE, Intent.CORDON, Intent.DRAIN))
        return self._propose(SetIntent(member, intent))

    def policy(self) -> bool:
        policy = replace(draw_policy(self.rng), voters_max=self.sim.plan.policy.voters_max)
        return self._propose(SetPolicy(policy)) if not policy.validate() else False

    def transfer(self) -> bool:
        leader = self.sim.leader()
        if leader is None or leader.member is None:
            return False
        voters = leader.member.replica.conf_state.voters
        leader.member.transfer_leader(self.rng.choice((NO_MEMBER, *voters)))
        leader.driver.touch()
        return True

    def join(self) -> bool:
        if len(self.sim.machines) >= self.sim.plan.machines_max:
            return False
        self.sim.add_machine()
        return True

    def remove(self) -> bool:
        """Remove a member permanently, if enough others remain and all are up.

        A member without a table knows no peer that could report its removal, and would wait
        forever.
        """
        table = self.sim.raft_checks.canon.table
        staying = [m for m, record in table.members.items() if record.intent is not Intent.REMOVE]
        up = {process.me for process, member in self.sim.members() if member.table.members}
        if len(staying) <= MEMBERS_MIN or not set(table.members) <= up:
            return False
        return self._propose(SetIntent(self.rng.choice(staying), Intent.REMOVE))

    def describe(self) -> bool:
        """Override a member's zone or capacity."""
        member, zone = self.rng.choice(self.sim.member_ids()), self.rng.choice(("", "a", "b"))
        return self._propose(DescribeMember(member, zone, self.rng.choice((0, 50, 100, 300))))

    def prepared_restart(self) -> bool:
        """Drain a member, let it continue as an origin for a while, then restart it."""
        machine = self._machine()
        if machine is None or machine.process is None or not self._may_leave(machine.process):
            return False
        process = machine.process
        process.stopping_soon = True
        process.spawn(process.driver.membership.prepare_to_stop())

        def end() -> None:
            if process.paused:
                process.after(0, end)  # runs when the process resumes
            elif process.alive:
                process.stop_gracefully(lambda: self.sim.revive(machine))

        self._later((1 * S, 4 * S), end)
        return True

    def _may_leave(self, process: Process) -> bool:
        """Return whether a member may restart: one at a time and, in quiet runs, if all are
        ready.
        """
        every = [machine.process for machine in self.sim.machines if not machine.gone]
        here = [p for p in every if p is not None and p.alive and not p.stopping_soon]
        if len(here) < len(every) or process.paused:
            return False
        return not self.sim.plan.quiet or not any(p.driver.why_not_ready() for p in here)

    def graceful_restart(self) -> bool:
        machine = self._machine()
        if machine is None or machine.process is None or not self._may_leave(machine.process):
            return False
        machine.process.stop_gracefully(lambda: self.sim.revive(machine))
        return True

    def graceful_stops(self) -> bool:
        """Stop members at about the same time, leaving three that are ready. Some stay away."""
        running = [p for p in self.sim.processes() if not p.stopping_soon and not p.paused]
        ready = [process for process in running if not process.driver.why_not_ready()]
        if len(ready) <= MEMBERS_MIN:
            return False
        for process in self.rng.sample(ready, self.rng.randint(1, len(ready) - MEMBERS_MIN)):
            self._stop_soon(process, returns=self.rng.random() < 0.3)
        return True

    def full_stop(self) -> bool:
        for process in self.sim.processes():
            if not process.stopping_soon:
                self._stop_soon(process, returns=True)
        return True

    def _stop_soon(self, process: Process, *, returns: bool) -> None:
        def stopped() -> None:
            if returns or self.sim.healthy:
                self.sim.revive(process.machine)

        process.stopping_soon = True
        delay_us = self.rng.choice((0, self.rng.randrange(500 * MS)))
        process.after(delay_us, partial(process.stop_gracefully, stopped))

    def full_restart(self) -> bool:
        power = self.rng.random() < 0.5
        for machine in self.sim.machines:
            if machine.is_up:
                machine.crash(power=power)
                self.sim.revive(machine)
        return True


def _note_outcome(sim: Simulation) -> Callable[[object | Failure], None]:
    def note(outcome: object | Failure) -> None:
        if isinstance(outcome, Failure):
            sim.counts[f"operation failed: {outcome.reason.name}"] += 1

    return note


_DISRUPTIONS: Final[dict[str, Callable[[Nemesis], bool]]] = {
    name.replace("_", " ").replace("one way", "one-way"): method
    for name, method in vars(Nemesis).items()
    if callable(method) and not name.startswith("_")
}
