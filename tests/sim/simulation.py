"""A whole cluster in one process, in virtual time, determined by one seed.

A run has a phase of disruptions in which no invariant may be violated (safety), and after healing a
phase in which the cluster must recover within a bounded time (liveness).
"""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import Callable
from functools import partial
from random import Random
from typing import TYPE_CHECKING, Final

from parti_raft.types import ConfState, HardState, LogIndex, Snapshot, Term
from parti_shard.errors import ClusterTooNewError
from parti_shard.ids import NO_MEMBER, MemberId, WorkerId
from parti_shard.leases.profile import Profile
from parti_shard.levels import NEWEST_LEVEL
from parti_shard.limits import LEVEL_AFTER_MS
from parti_shard.member.effects import Effects
from parti_shard.member.member import Member
from parti_shard.member.settings import MemberSettings
from parti_shard.messages.batches import ForwardBatch
from parti_shard.state_machine.commands import NewMember
from parti_shard.state_machine.table import Table
from parti_sidecar.membership.join import CannotJoinError
from parti_sidecar.membership.removal import RemovedError
from parti_sidecar.storage.base import Identity, StorageError, WriteBatch
from tests.parti_shard.invariants import check_member
from tests.sim.applications import Client, Worker, WorkerBehaviour
from tests.sim.coverage import of_member
from tests.sim.failover_checks import FailoverChecks
from tests.sim.fatal import Kubelet, MortalWorker
from tests.sim.fence_checks import FenceChecks
from tests.sim.level_checks import LevelChecks
from tests.sim.loops import ActorLoop
from tests.sim.machine import Machine
from tests.sim.message_checks import MessageChecks
from tests.sim.network import Network
from tests.sim.ownership_checks import OwnershipChecks
from tests.sim.plan import Plan
from tests.sim.process import Process
from tests.sim.raft_checks import Canon, RaftChecks
from tests.sim.store_checks import StoreChecks
from tests.sim.store_user import StoreUser
from tests.sim.timeline import MS, Timeline
from tests.sim.warm_worker import Database, WarmWorker
from tests.support.memory_storage import MemoryStorage

if TYPE_CHECKING:
    from tests.sim.actors import Actor

CLUSTER: Final = "sim"
ZONES: Final = ("a", "b", "c")
EVENT_LOG_LINES_MAX: Final = 2_000
RESTART_US: Final = (20 * MS, 3_000 * MS)
REMOVAL_GRACE_MS: Final = 1_000  # as the default
CHECK_EVERY_POLLS: Final = 8  # how often a member's own invariants are checked


class Simulation:
    """Holds the machines, the network, the timeline and the checks of one run."""

    def __init__(self, plan: Plan) -> None:
        self.plan = plan
        self.timeline = Timeline()
        self.counts: Counter[str] = Counter()
        self.event_log: deque[str] = deque(maxlen=EVENT_LOG_LINES_MAX)
        self.network = Network(self.timeline, self.fork_rng("network"), self.counts)
        self.rng = self.fork_rng("world")  # part of the seed: renaming it changes every run
        self.frames_lost = 0.0
        self.load_on = True
        self.healthy = False  # no more faults are injected
        self.workers_check_lease = plan.workers_check_lease
        self.message_checks = MessageChecks()
        self.ownership_checks = OwnershipChecks(
            plan.slots, overtime_allowed=plan.available_for_ms > 0
        )
        self.store_checks = StoreChecks()
        self.level_checks = LevelChecks()
        self.fence_checks = FenceChecks()
        self.database = Database()
        self.table_watchers: list[Callable[[Table], None]] = []
        self.failover_checks = FailoverChecks(self)
        if plan.checks_failover:
            self.table_watchers.append(self.failover_checks.first_applied)
        self.kubelet = Kubelet(self)
        self.machines: list[Machine] = []
        self.workers: list[Worker] = []  # also those that were replaced
        self.loops: list[ActorLoop] = []
        self._workers = 0
        self._polls = 0
        for _ in range(plan.members):
            self._new_machine()
        self.raft_checks = RaftChecks(self._found(), self._first_applied)
        for machine in self.machines:
            machine.start()
            self.new_worker(machine)
            self.new_client(machine)
        for machine in self.machines[: plan.store_users]:
            self.new_store_user(machine)

    def fork_rng(self, name: str) -> Random:
        """Return a separate generator for one part, so that a change in it affects no other."""
        return Random(f"{self.plan.seed} {name}")

    def draw_rate_ppm(self, rng: Random) -> int:
        error_ppm = self.plan.clock_error_ppm
        return rng.choice((-error_ppm, error_ppm, rng.randint(-error_ppm, error_ppm)))

    # -- creating the cluster

    def _new_machine(self) -> Machine:
        number = len(self.machines)
        machine = Machine(self, f"m{number}", ZONES[number % len(ZONES)])
        self.machines.append(machine)
        return machine

    def _found(self) -> Canon:
        """Found the cluster: write the same first snapshot to every machine's disk."""
        plan = self.plan
        ids = [machine.new_member_id() for machine in self.machines]
        records = [
            NewMember(me, machine.name, machine.address, machine.zone)
            for me, machine in zip(ids, self.machines, strict=True)
        ]
        table = Table.initial(CLUSTER, plan.partitions, plan.policy, records[0], plan.lease_ttl_ms)
        table.level = plan.initial_level
        for record in records[1:]:
            table.member_added(LogIndex(0), record)
        table.advance(LogIndex(1))
        conf = ConfState(
            voters=tuple(sorted(ids[: plan.voters])), learners=tuple(ids[plan.voters :])
        )
        snapshot = Snapshot(LogIndex(1), Term(1), conf, table.snapshot())
        for me, machine in zip(ids, self.machines, strict=True):
            storage = MemoryStorage(machine.disk, me)
            storage.load()
            state = HardState(Term(1), NO_MEMBER, snapshot.index)
            storage.write(WriteBatch(hard_state=state, snapshot=snapshot, level=table.level))
            storage.set_identity(Identity(CLUSTER, me, level=table.level))
            storage.close()
        return Canon(snapshot.index, snapshot.data)

    def add_machine(self) -> Machine:
        """Add an empty machine whose sidecar asks to join."""
        machine = self._new_machine()
        machine.start()
        self.new_worker(machine)
        self.new_client(machine)
        return machine

    def new_worker(self, machine: Machine, behaviour: WorkerBehaviour | None = None) -> None:
        self._workers += 1
        name = f"w{self._workers}@{machine.name}"
        if behaviour is None and self.plan.slow_handlers_us and not self.healthy:
            behaviour = WorkerBehaviour(handle_us=(0, self.plan.slow_handlers_us))
        if self.plan.lapses and not self.healthy:
            refuses = self.rng.random() < self.plan.refusing_share
            behaviour = WorkerBehaviour(slow=0.06, refuses_lapsed=refuses)
        kind = WarmWorker if self.plan.warm else MortalWorker if self.plan.mortal else Worker
        machine.worker = kind(machine, self.fork_rng(name), name, behaviour or WorkerBehaviour())
        self.workers.append(machine.worker)

    def new_client(self, machine: Machine) -> None:
        self._workers += 1
        name = f"c{self._workers}@{machine.name}"
        machine.client = Client(machine, self.fork_rng(name), name)
        if self.plan.shared_methods and not (machine.second_client and machine.second_client.alive):
            machine.second_client = Client(machine, self.fork_rng(f"{name}b"), f"{name}b")

    def new_store_user(self, machine: Machine) -> None:
        self._workers += 1
        name = f"s{self._workers}@{machine.name}"
        machine.store_user = StoreUser(machine, self.fork_rng(name), name)

    def settings_of(self, machine: Machine, address: str) -> MemberSettings:
        plan = self.plan
        usual_ms = 0 if plan.splits else LEVEL_AFTER_MS
        return MemberSettings(
            profile=Profile(machine.name, address, machine.zone, level=machine.newest_level),
            router=plan.router,
            replica=plan.replica,
            available_for_ms=plan.available_for_ms,
            level_after_ms=usual_ms if plan.level_after_ms is None else plan.level_after_ms,
            # Other runs close the session at once, even if clients are still sending.
            removal_grace_ms=REMOVAL_GRACE_MS if plan.quiet else 0,
        )

    # -- queries

    def processes(self) -> list[Process]:
        """The sidecars that run, frozen ones included."""
        return [m.process for m in self.machines if m.process is not None and m.process.alive]

    def members(self) -> list[tuple[Process, Member]]:
        return [(p, p.member) for p in self.processes() if p.member is not None]

    def leader(self) -> Process | None:
        """The leader of the highest term, if it can act."""
        leaders = [
            (member.replica.raw.term, process)
            for process, member in self.members()
            if member.is_leader and not process.paused
        ]
        return max(leaders, key=lambda pair: pair[0])[1] if leaders else None

    def addresses(self) -> tuple[str, ...]:
        """Return the addresses of all machines."""
        return tuple(machine.address for machine in self.machines)

    def listening(self, address: str) -> Process | None:
        for process in self.processes():
            if process.address == address:
                return process
        return None

    # -- events from processes

    def note(self, text: str) -> None:
        self.event_log.append(f"{self.timeline.now_us / 1e6:10.6f} {text}")

    def note_for(self, actor: Process, text: str) -> None:
        self.note(f"{actor.name} [{actor.now_ms()} ms] {text}")

    def member_begins(self, process: Process, member: Member) -> None:
        self.raft_checks.begins(process, member)
        self.ownership_checks.live[process] = member

    def poll_ended(self, process: Process, member: Member, effects: Effects) -> None:
        self.raft_checks.poll_ended(process, member)
        self.ownership_checks.poll_ended(process, member, effects.changed)
        self.level_checks.poll_ended(process, member, effects)
        self._polls += 1
        if self._polls % CHECK_EVERY_POLLS == 0:
            check_member(member, process.now_ms())

    def _first_applied(self, table: Table, index: int) -> None:
        self.ownership_checks.first_applied(table)
        self.store_checks.first_applied(self.raft_checks.canon.store)
        for watcher in self.table_watchers:
            watcher(table)

    def admitted(self, process: Process, worker: WorkerId, batch: ForwardBatch) -> None:
        for partition, epoch in dict.fromkeys(zip(batch.partitions, batch.epochs, strict=True)):
            self.ownership_checks.admitted(process, worker, partition, epoch)
        overtime = self.ownership_checks.in_overtime(process)
        self.message_checks.admitted(process, batch, overtime=overtime)

    def process_ends(self, process: Process) -> None:
        member = self.ownership_checks.live.pop(process, None)
        if member is not None:
            self.counts.update(of_member(member))
        self.note_for(process, "exits")

    def process_failed(self, process: Process, error: BaseException) -> None:
        """Handle a sidecar that exits with an error: restart it, unless it was removed."""
        self.note_for(process, f"fails: {error}")
        machine = process.machine
        if isinstance(error, RemovedError):
            self.counts["member removed"] += 1
            machine.crash(power=False)
            machine.gone = True
            return
        self.counts["process failed: " + type(error).__name__] += 1
        if isinstance(error, ClusterTooNewError | CannotJoinError):
            assert machine.newest_level < NEWEST_LEVEL, f"{machine.name} can follow: {error}"
            machine.crash(power=False)
            self.revive(machine)
            return
        assert isinstance(error, StorageError)
        machine.crash(power=True)
        self.revive(machine)

    def revive(self, machine: Machine) -> None:
        """Restart the machine's programs after a random delay."""
        delay_us = self.rng.randint(*RESTART_US)
        self.timeline.after(delay_us, partial(self.bring_up, machine))

    def bring_up(self, machine: Machine) -> None:
        if machine.gone:
            return
        machine.start()
        if machine.worker is None or not machine.worker.alive:
            self.new_worker(machine)
        if machine.client is None or not machine.client.alive:
            self.new_client(machine)
        if machine.store_user is not None and not machine.store_user.alive:
            self.new_store_user(machine)

    def actors(self) -> list[Actor]:
        """Return all live programs, including paused ones."""
        return [
            actor
            for machine in self.machines
            for actor in (machine.process, *machine.applications())
            if actor is not None and actor.alive
        ]

    def member_ids(self) -> list[MemberId]:
        return list(self.raft_checks.canon.table.members)
