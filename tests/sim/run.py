"""Run one seed: disrupt the cluster, heal it, wait for it to recover, and report the result."""

import gc
import logging
import random
import time
import traceback
from collections import Counter
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from functools import partial
from typing import Final
from unittest.mock import patch

from msgspec.structs import replace

from parti_shard.ids import NO_MEMBER, PartitionId
from parti_shard.levels import NEWEST_LEVEL
from parti_shard.member.member import Member
from parti_shard.state_machine.commands import Command, Intent, Pin, SetIntent, SetPolicy
from parti_shard.state_machine.policy import Policy
from parti_shard.state_machine.table import Phase
from parti_sidecar.membership import join
from parti_sidecar.peer_api import member_calls, move_calls, snapshot_transfer
from tests.sim.availability_checks import AvailabilityChecks, Pauses, SingleFault
from tests.sim.coverage import gather
from tests.sim.moving import Moving
from tests.sim.nemesis import Nemesis
from tests.sim.plan import Plan, make_plan
from tests.sim.reached import Cells, recording
from tests.sim.rpc import call_join, connect_to_join, open_sim_channel, sim_target
from tests.sim.simulation import Simulation
from tests.sim.splitting import Splitting
from tests.sim.timeline import MS, S
from tests.sim.warm_worker import PIECE_BYTES

STEP_US: Final = 100 * MS
HEALED_WITHIN_US: Final = 60 * S  # of virtual time: far above what healing takes
PROBE_TIMEOUT_MS: Final = 8_000
LOG_TAIL: Final = 120  # lines
FRAMES_SHOWN: Final = 12
CHUNK_BYTES: Final = 300


class NotHealedError(AssertionError):
    """The cluster did not recover in time after all faults had ended."""


@dataclass
class Result:
    """The outcome and statistics of one seed."""

    seed: int
    error: str = ""
    event_log: list[str] = field(default_factory=list)
    counts: Counter[str] = field(default_factory=Counter)
    cells: Cells = field(default_factory=Counter)
    pauses: Pauses | None = None  # of the single fault after the history
    virtual_us: int = 0
    healed_us: int = 0
    events: int = 0
    seconds: float = 0.0


def run_seed(seed: int) -> Result:
    plan = make_plan(seed)
    return run_plan(replace(plan, ends_with_single_fault=not plan.mortal))


def run_plan(plan: Plan) -> Result:
    """Run a plan. Never raises: a violation is returned in the result, with the event log."""
    gc.freeze()  # keeps existing objects out of the final collection
    gc.disable()  # a run creates few cycles, and collecting them takes a tenth of its time
    try:
        result = Result(plan.seed)
        with _dialling_simulated(), _seeded(plan.seed), _silent(), recording(result.cells):
            _run_plan(plan, result)
        return result
    finally:
        gc.enable()
        gc.collect()


@contextmanager
def simulated(plan: Plan) -> Iterator[Simulation]:
    """Yield a cluster with all its safety checks, for a test that injects the faults itself."""
    with _dialling_simulated(), _seeded(plan.seed), _silent():
        sim = Simulation(plan)
        try:
            yield sim
        finally:
            for loop in sim.loops:
                loop.close()


@contextmanager
def _dialling_simulated() -> Iterator[None]:
    """Route all gRPC channels into the simulation, and shrink snapshot and memory chunks."""
    chunk_bytes, piece_bytes = snapshot_transfer.CHUNK_BYTES, move_calls.PIECE_BYTES
    try:
        snapshot_transfer.CHUNK_BYTES, move_calls.PIECE_BYTES = CHUNK_BYTES, PIECE_BYTES
        with (
            patch.multiple(member_calls, open_channel=open_sim_channel, resolve_target=sim_target),
            patch.multiple(join, _connect=connect_to_join, call_once=call_join),
        ):
            yield
    finally:
        snapshot_transfer.CHUNK_BYTES, move_calls.PIECE_BYTES = chunk_bytes, piece_bytes


@contextmanager
def _seeded(seed: int) -> Iterator[None]:
    """Seed the global `random`, from which the sidecar's tasks draw their delays."""
    before = random.getstate()
    random.seed(seed)
    try:
        yield
    finally:
        random.setstate(before)


@contextmanager
def _silent() -> Iterator[None]:
    """Disable logging while the context is active."""
    before = logging.root.manager.disable
    logging.disable()
    try:
        yield
    finally:
        logging.disable(before)


def _run_plan(plan: Plan, result: Result) -> None:
    begun = time.perf_counter()
    sim: Simulation | None = None
    try:
        sim = Simulation(plan)
        _Run(sim).go(result)
    except Exception as error:  # noqa: BLE001  # any exception in the simulation is a finding
        frames = traceback.format_exception(error)
        result.error = f"{type(error).__name__}: {error}"
        result.event_log = ["".join(frames[-FRAMES_SHOWN:])]
    if sim is not None:
        for loop in sim.loops:
            loop.close()
        result.event_log += [*list(sim.event_log)[-LOG_TAIL:], *_member_states(sim)]
        result.counts = result.counts or gather(sim)
        result.virtual_us, result.events = sim.timeline.now_us, sim.timeline.events
    result.seconds = time.perf_counter() - begun


def _member_states(sim: Simulation) -> Iterable[str]:
    """Yield each member's state and its recent events, for a failure report."""
    yield f"virtual time {sim.timeline.now_us / S:.6f} s"
    for process, member in sim.members():
        table = member.table
        yield (
            f"{process.name} id {process.me:x} term {member.replica.raw.term}"
            f" {member.replica.raw.role.name} leader {member.replica.leader:x}"
            f" applied {table.applied_index} session {member.session.session}"
            f" lease {member.lease_remaining_ms(process.now_ms())} ms"
            f" {'FROZEN' if process.paused else ''}"
        )
        for partition in range(table.partitions):
            yield (
                f"  p{partition} owner {table.owner[partition]:x} epoch {table.epoch[partition]}"
                f" {Phase(table.phase[partition]).name}"
                f" {member.router.event_log(PartitionId(partition))[-3:]}"
            )
        yield from (f"  leader: {line}" for line in member.coordinator.event_log()[-8:])


def _member_problem(member: Member, now_ms: int) -> str:
    if not member.lease_remaining_ms(now_ms):
        return "has no lease"
    return "has suspects" if member.router.suspects(now_ms) else ""


def _placement_problem(leader: Member, partitions: int) -> str:
    if leader.table.partitions != partitions:
        return f"there are {leader.table.partitions} partitions"
    if not leader.coordinator.leading:
        return "the leader has not applied an entry of its term"
    moves = [*leader.coordinator.plan(), *leader.table.announced]
    return f"{len(moves)} partitions are not where they belong" if moves else ""


class _Run:
    """The phases of one seed."""

    def __init__(self, sim: Simulation) -> None:
        self.sim = sim

    def go(self, result: Result) -> None:
        sim = self.sim
        nemesis = Nemesis(sim)
        if sim.plan.splits:
            Splitting(sim, nemesis)
        if sim.plan.slow_handlers_us:
            Moving(sim, nemesis)
        if sim.plan.judges_availability:
            AvailabilityChecks(sim)
        timeline = sim.timeline
        timeline.run_until(sim.plan.disruption_for_us)
        self._heal()
        healing_from_us = timeline.now_us
        if sim.plan.judges_availability:
            self._wait("stops", lambda: [p.name for p in sim.processes() if p.stopping_soon])
        self._wait("recovery", self._recovery_problem)
        sim.load_on = False
        self._probe()
        result.healed_us = timeline.now_us - healing_from_us
        self._wait("all outcomes known and tables equal", self._unsettled)
        sim.counts[f"store: history {sim.store_checks.judge()}"] += 1
        if sim.plan.quiet:
            self._check_nothing_failed()
        elif sim.plan.fatal_step and not sim.plan.disruptions:
            sim.kubelet.check()
        if sim.plan.ends_with_single_fault:
            result.counts = gather(sim)  # the counts describe the history alone
            self._single_fault(nemesis, result)

    def _single_fault(self, nemesis: Nemesis, result: Result) -> None:
        """Check G9, if the cluster has enough voters."""
        check = SingleFault(self.sim)
        self._wait(
            "a settled cluster",
            lambda: self._recovery_problem() or check.unsettled() or self._unsettled(),
        )
        nemesis.stopped = True
        if check.applies():
            result.pauses = check.run(*check.draw())
            result.pauses.check()

    def _wait(self, what: str, missing: object) -> None:
        assert callable(missing)
        timeline = self.sim.timeline
        end_us = timeline.now_us + HEALED_WITHIN_US
        while True:
            wrong = missing()
            if not wrong:
                return
            if timeline.now_us >= end_us:
                raise NotHealedError(f"not within {HEALED_WITHIN_US // S} s: {what}: {wrong}")
            timeline.run_until(timeline.now_us + STEP_US)

    # -- healing

    def _heal(self) -> None:
        sim = self.sim
        sim.note("== everything heals")
        sim.healthy = True
        sim.frames_lost = 0.0
        sim.network.heal()
        for actor in sim.actors():
            if actor.paused and not sim.plan.mortal:  # those resume by themselves, after a drop
                actor.resume()
        for machine in sim.machines:
            machine.slow_disk = False
            machine.slow_sync_us = 0
            machine.disk.fail_sync = machine.disk.fail_write = None
            if machine.newest_level < NEWEST_LEVEL:
                machine.crash(power=False)  # and comes back as the new program
            if sim.plan.mortal:
                sim.bring_up(machine)
            elif not machine.gone:
                if machine.worker is not None and not sim.plan.quiet:
                    machine.worker.die()
                sim.revive(machine)
        self._undo()

    def _undo(self) -> None:
        """Remove drains and pins and restore the default policy, retrying until it is applied."""
        sim = self.sim
        table = sim.raft_checks.canon.table
        commands: list[Command] = [
            SetIntent(member, Intent.NONE)
            for member, record in table.members.items()
            if record.intent in (Intent.CORDON, Intent.DRAIN)
        ]
        commands += [Pin(partition, NO_MEMBER) for partition in table.pins | table.waiting_pins]
        usual = Policy(voters_max=table.policy.voters_max, partition_cooldown_ms=500)
        if table.policy != usual:
            commands.append(SetPolicy(usual))
        leader = sim.leader()
        if leader is not None:
            for command in commands:
                leader.propose(command, lambda _outcome: None)
        if commands:
            sim.timeline.after(1 * S, self._undo)

    # -- conditions of recovery

    def _recovery_problem(self) -> str:
        """Return what still prevents one agreed leader and a finished placement; empty if
        nothing.
        """
        sim = self.sim
        members = sim.members()
        if any(not machine.is_up and not machine.gone for machine in sim.machines):
            return "a machine is down"
        if len(members) < len(sim.processes()):
            return "a machine has not joined"
        leaders = {member.replica.leader for _, member in members}
        if len(leaders) != 1 or NO_MEMBER in leaders:
            return f"leaders {leaders}"
        table = sim.raft_checks.canon.table
        ids = {process.me for process, _ in members}
        for partition, owner in enumerate(table.owner):
            if owner not in ids or table.phase[partition] is not Phase.OWNED:
                return f"partition {partition} is {table.phase[partition].name} at {owner:x}"
        for process, member in members:
            if table.members.get(process.me) is None:
                return f"{process.name} is not in the table"
            if problem := _member_problem(member, process.now_ms()):
                return f"{process.name} {problem}"
        if sim.plan.level_after_ms is not None and table.level < NEWEST_LEVEL:
            return f"the level is {table.level}"
        (leader,) = (member for process, member in members if process.me in leaders)
        return _placement_problem(leader, sim.plan.slots)

    def _probe(self) -> None:
        """Wait until a new message to every partition through every member is answered."""
        unserved = {
            machine.name: set(range(self.sim.plan.slots))
            for machine in self.sim.machines
            if not machine.gone
        }
        asked: dict[str, set[int]] = {name: set() for name in unserved}

        def answered(name: str, partition: int, ok: bool) -> None:  # noqa: FBT001 - a callback
            asked[name].discard(partition)
            if ok:
                unserved[name].discard(partition)
            else:
                self.sim.counts["probe failed"] += 1

        def missing() -> str:
            for machine in self.sim.machines:
                name, client = machine.name, machine.client
                if machine.gone:  # it learns only now that it was removed
                    unserved.pop(name, None)
                wanted = sorted(unserved.get(name, set()) - asked.get(name, set()))
                if wanted and client is not None:
                    done = [partial(answered, name, partition) for partition in wanted]
                    if client.send(wanted, PROBE_TIMEOUT_MS, idempotent_share=0, done=done):
                        asked[name].update(wanted)
            left = {name: partitions for name, partitions in unserved.items() if partitions}
            return f"unserved: {left}" if left else ""

        self._wait("probes", missing)

    def _unsettled(self) -> str:
        """Return any unanswered or parked message, or difference of tables; empty if none."""
        sim = self.sim
        for machine in sim.machines:
            for client in (machine.client, machine.second_client):
                if client is not None and client.alive and client.unanswered:
                    return f"{client.unanswered} messages of {client.name}"
        tables = [member.table for _, member in sim.members()]
        for process, member in sim.members():
            if member.router.stats.parked_messages:
                return f"messages are parked at {process.name}"
        if len({table.digest() for table in tables}) > 1:
            return "tables differ"
        return ""

    def _check_nothing_failed(self) -> None:
        """Check G7: no message may fail when there were only graceful operations."""
        failed = {
            text: count
            for text, count in self.sim.message_checks.outcomes.items()
            if text not in ("OK", "gone", "NOT_READY/NO")  # a joining member has no table yet
            # Other plans have timeouts that are shorter than a move.
            and (self.sim.plan.judges_availability or not text.startswith("DEADLINE_EXCEEDED"))
        }
        assert not failed, f"failed although nothing broke: {failed}"
