"""Check that a cluster serves while its faults last.

While a majority of the voters can talk and sync, each partition must answer a message within
SERVED_WITHIN_US plus SYNCS_ALLOWED times the slowest sync. The time does not run while the
partition's owner is unhealthy, and starts again when a fault hits a leader or a candidate.

`SingleFault` checks G9 after the history, with neither of these allowances.
"""

from dataclasses import dataclass
from functools import partial
from typing import Final

from parti_raft.types import Role
from parti_shard.ids import PartitionId
from parti_shard.leases.lease import keeper_term_ms
from parti_shard.limits import CLOCK_RATE_ERROR, LeaseTimes
from parti_shard.state_machine.commands import Intent, Pin
from parti_shard.state_machine.table import Table
from parti_sidecar.storage.base import DiskFull
from tests.sim.applications import WorkerBehaviour
from tests.sim.process import Process
from tests.sim.simulation import Simulation
from tests.sim.store_user import PositionWriter
from tests.sim.timeline import MS, S

SERVED_WITHIN_US: Final = 5 * S
SYNCS_ALLOWED: Final = 10
CHECK_EVERY_US: Final = 50 * MS
PROBE_EVERY_US: Final = 1 * S

SINGLE_FAULTS: Final = (
    *("kill", "power cut", "freeze", "isolation", "undiallable"),
    *("stalled disk", "full disk"),
)
ROUND_US: Final = 200 * MS  # between two messages to each partition during a single fault
MOVE_SHARE: Final = 0.15  # of the rounds begin a move
UNPAUSED_US: Final = 250 * MS  # a reply may take this long, with a new connection on a slow network
OBSERVED_US_MAX: Final = 15 * S


class AvailabilityChecks:
    """Sends messages to every partition through healthy members, until the cluster is healed."""

    def __init__(self, sim: Simulation) -> None:
        self._sim = sim
        self._rng = sim.fork_rng("availability")
        self._since_us = [sim.timeline.now_us] * sim.plan.partitions
        self._leading: set[Process] = set()  # leaders and candidates at the previous check
        self._check()
        self._probe()

    def _healthy(self) -> list[Process]:
        """Return the members that run, can follow the cluster's level and are not isolated."""
        sim = self._sim
        level = sim.raft_checks.canon.table.level

        def is_connected(process: Process) -> bool:
            others = (each.name for each in sim.machines if each is not process.machine)
            return not all(sim.network.blocked((process.machine.name, name)) for name in others)

        running = (p for p, _ in sim.members() if not p.paused and p.machine.newest_level >= level)
        return list(filter(is_connected, running))

    def _check(self) -> None:
        sim, healthy = self._sim, self._healthy()
        if sim.healthy:
            return
        is_due = _has_majority(healthy) and self._leading <= set(healthy)
        self._leading = {
            p for p in healthy if p.member.replica.raw.role in (Role.LEADER, Role.CANDIDATE)
        }
        serving = {process.me for process in healthy if not process.stopping_soon}
        limit_us = SERVED_WITHIN_US + SYNCS_ALLOWED * max(m.slow_sync_us for m in sim.machines)
        for partition, owner in enumerate(sim.raft_checks.canon.table.owner):
            if not is_due or not serving or (owner and owner not in serving):
                self._since_us[partition] = sim.timeline.now_us
            assert sim.timeline.now_us - self._since_us[partition] <= limit_us, (
                f"partition {partition} was not served for {limit_us / S} s,"
                f" although {[process.name for process in healthy]} are healthy"
            )
        sim.timeline.after(CHECK_EVERY_US, self._check)

    def _probe(self) -> None:
        if self._sim.healthy:
            return
        clients = [p.machine.client for p in self._healthy() if not p.stopping_soon]
        if clients:
            partitions = list(range(len(self._since_us)))
            done = [partial(self._answered, partition) for partition in partitions]
            timeout_ms = SERVED_WITHIN_US // MS
            self._rng.choice(clients).send(partitions, timeout_ms, idempotent_share=0, done=done)
        self._sim.timeline.after(PROBE_EVERY_US, self._probe)

    def _answered(self, partition: int, ok: bool) -> None:  # noqa: FBT001 - a callback
        if ok:
            self._since_us[partition] = self._sim.timeline.now_us
            self._sim.counts["availability: probe served"] += 1


def _has_majority(healthy: list[Process]) -> bool:
    """Return whether these are a majority of the newest configuration that any of them knows."""
    if not healthy:
        return False
    conf = max((p.member.replica for p in healthy), key=lambda r: r.applied_index).conf_state
    ids = {process.me for process in healthy}
    halves = filter(None, (conf.voters, conf.voters_outgoing))
    return all(len(ids.intersection(half)) * 2 > len(half) for half in halves)


@dataclass
class Pauses:
    """The longest waits for an answer during one fault of one member."""

    fault: str
    led: bool
    lease_ttl_ms: int
    own_us: int  # of the partitions that the member owned or was to receive
    moved_us: int  # of those that moved between other members
    others_us: int

    def check(self) -> None:
        """Assert the bounds of G9."""
        own_us = self.lease_ttl_ms * MS + (2 * S if self.led else 1 * S)
        # An undiallable member renews, or leads, until it notices that it gets no answers.
        is_late = self.fault == "undiallable"
        own_us += is_late * S
        if self.fault == "stalled disk":  # a longer lease also tolerates a longer sync
            usual_us = _beyond_lease_us(LeaseTimes().ttl_ms)
            own_us += max(0, _beyond_lease_us(self.lease_ttl_ms) - usual_us)
        # A move needs a leader, and an election can outlast a lease below the default.
        moved_us = own_us if self.led else 2 * UNPAUSED_US
        is_short = self.lease_ttl_ms < LeaseTimes().ttl_ms
        others_us = own_us if self.led and (is_short or is_late) else UNPAUSED_US
        assert self.own_us <= own_us, f"the member's partitions paused too long: {self}"
        assert self.moved_us <= moved_us, f"a move paused its partition too long: {self}"
        assert self.others_us <= others_us, f"other members' partitions paused: {self}"


def _beyond_lease_us(ttl_ms: int) -> int:
    """Return by how much a stall's detection and the expiry outlast a lease, on slow clocks."""
    waited_ms = (LeaseTimes(ttl_ms).stall_ms + keeper_term_ms(ttl_ms)) / (1 - CLOCK_RATE_ERROR)
    return round((waited_ms - ttl_ms) * MS)


def worst_pauses(runs: list[Pauses]) -> str:
    """Return a table of the longest pauses with the default lease, by fault and role."""
    lines = [f"{'longest pauses, in seconds':28}    runs     own   moved  others"]
    usual = [run for run in runs if run.lease_ttl_ms == LeaseTimes().ttl_ms]
    for fault, led in sorted({(run.fault, run.led) for run in usual}):
        rows = [
            (r.own_us, r.moved_us, r.others_us) for r in usual if (r.fault, r.led) == (fault, led)
        ]
        worst = "".join(f"{max(column) / S:8.2f}" for column in zip(*rows, strict=True))
        lines.append(f"{fault:14}{'leader' if led else 'follower':14}{len(rows):8}{worst}")
    return "\n".join(lines)


class SingleFault:
    """Breaks one member of a settled cluster for good, amid messages, store writes and moves.

    A pause lasts from sending a message until the partition answers that one or a later one.
    """

    def __init__(self, sim: Simulation) -> None:
        self._sim = sim
        self._rng = sim.fork_rng("single fault")
        self._table = sim.raft_checks.canon.table
        self._partitions = list(range(sim.plan.slots))
        self._waiting_since_us: dict[int, int] = {}
        self._in_flight: set[int] = set()
        self._longest_us = [0] * sim.plan.slots
        self._own: set[int] = set()
        self._moved: set[int] = set()

    def unsettled(self) -> str:
        """Return what remains of earlier faults and changes; empty if nothing does."""
        if not all(end.peer.open for process in self._sim.processes() for end in process.ends):
            return "a member has not noticed yet that a connection is lost"
        if any(process.machine.client.end is None for process in self._sim.processes()):
            return "a client has not reconnected yet"
        leader = self._sim.leader()
        if leader is None or leader.member.replica.raw.transferee:
            return "the leader changes"
        staying = {
            process.me
            for process, member in self._sim.members()
            if not process.stopping_soon and member.router.worker_attached
            if self._table.members[process.me].intent is Intent.NONE
        }
        if len(staying) < len(self._sim.processes()):
            return "a member leaves or has no worker"
        conf = leader.member.replica.conf_state
        return "" if staying >= set(conf.voters) and not conf.voters_outgoing else f"voters {conf}"

    def applies(self) -> bool:
        """Return whether the cluster can spare a voter."""
        return len(self._sim.leader().member.voters) >= 3

    def draw(self) -> tuple[str, Process]:
        """Return a random fault and its victim. Stalls have the most cases, so they count twice."""
        fault = self._rng.choice((*SINGLE_FAULTS, "stalled disk"))
        return fault, self._rng.choice((self._sim.leader(), *self._sim.processes()))

    def run(self, fault: str, victim: Process, at_least_us: int = 0) -> Pauses:
        """Inject the fault, and send messages until the others serve all partitions."""
        sim, timeline = self._sim, self._sim.timeline
        others = [process for process in sim.processes() if process is not victim]
        for process in sim.processes():
            process.machine.worker.behaviour = WorkerBehaviour()
        PositionWriter(self._rng.choice(others).machine, sim.fork_rng("positions"), "positions")
        self._follow(victim, self._table)
        sim.table_watchers.append(partial(self._follow, victim))
        self._round(others, self._rng.randrange(2 * ROUND_US))
        led, begun_us = victim is sim.leader(), timeline.now_us
        self._inject(fault, victim)
        while timeline.now_us - begun_us < max(OBSERVED_US_MAX, at_least_us):
            is_replaced = not self._table.members[victim.me].session
            self._round(others, ROUND_US)
            is_served = is_replaced and not self._waiting_since_us
            if is_served and timeline.now_us - begun_us >= at_least_us:
                break
        for partition in list(self._waiting_since_us):
            self._answered(partition, ok=True)  # count the pauses that still last
        unmoved = set(self._partitions) - self._moved
        groups = (self._own, self._moved - self._own, unmoved - self._own)
        longest_us = (max((self._longest_us[p] for p in group), default=0) for group in groups)
        return Pauses(fault, led, sim.plan.lease_ttl_ms, *longest_us)

    def _inject(self, fault: str, victim: Process) -> None:
        sim, machine = self._sim, victim.machine
        sim.note(f"== single fault: {fault} at {victim.name}")
        machine.gone = True  # so that it is not restarted
        match fault:
            case "kill" | "power cut":
                machine.crash(power=fault == "power cut")
            case "freeze":
                for actor in (victim, *machine.applications()):
                    actor.pause()
            case "isolation":
                ends = [end for actor in sim.actors() for end in actor.ends]
                for other in sim.machines:
                    if other is not machine:
                        sim.network.block(machine.name, other.name, ends)
                        sim.network.block(other.name, machine.name, ends)
            case "undiallable":
                ends = [end for actor in sim.actors() for end in actor.ends]
                sim.network.make_undiallable(machine.name, ends)
            case "stalled disk":
                machine.stalled_until_us = sim.timeline.now_us + 3_600 * S
            case _:
                assert fault == "full disk", fault
                machine.disk.fail_write = DiskFull("full")

    def _follow(self, victim: Process, table: Table) -> None:
        for partition in self._partitions:
            if victim.me in (table.owner[partition], table.target[partition]):
                self._own.add(partition)
            elif table.target[partition]:
                self._moved.add(partition)

    def _round(self, origins: list[Process], duration_us: int) -> None:
        """Send to each partition without a message in flight, perhaps begin a move, and wait."""
        sim, rng, now_us = self._sim, self._rng, self._sim.timeline.now_us
        idle = [partition for partition in self._partitions if partition not in self._in_flight]
        done = [partial(self._answered, partition) for partition in idle]
        client = rng.choice(origins).machine.client
        if idle and client.send(idle, OBSERVED_US_MAX // MS, idempotent_share=1, done=done):
            self._in_flight.update(idle)
        self._waiting_since_us = dict.fromkeys(idle, now_us) | self._waiting_since_us
        if rng.random() < MOVE_SHARE and (leader := sim.leader()):
            pin = Pin(PartitionId(rng.choice(self._partitions)), rng.choice(sim.member_ids()))
            leader.propose(pin, lambda _outcome: None)
        sim.timeline.run_until(now_us + duration_us)

    def _answered(self, partition: int, ok: bool) -> None:  # noqa: FBT001 - a callback
        self._in_flight.discard(partition)
        if ok:
            pause_us = self._sim.timeline.now_us - self._waiting_since_us.pop(partition)
            self._longest_us[partition] = max(self._longest_us[partition], pause_us)
