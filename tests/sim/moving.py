"""Start announced moves under slow handlers, and inject faults at each of their steps."""

from functools import partial
from typing import Final

from parti_shard.ids import MemberId, PartitionId
from parti_shard.state_machine.table import Phase, Table
from tests.sim.nemesis import LONG_US, SHORT_US, Nemesis
from tests.sim.simulation import Simulation
from tests.sim.timeline import MS

MOVE_EVERY_US: Final = (50 * MS, 300 * MS)
OBSERVE_EVERY_US: Final = 2 * MS
STEPS: Final = ("announced", "paused", "revoked by its owner", "out of patience")
# The share of each step that is disrupted. A fault at an early step often prevents the later ones.
DISRUPTED_SHARE: Final = dict(zip(STEPS, (0.05, 0.3, 0.2, 0.4), strict=True))
VICTIMS: Final = ("leader", "owner", "target")
FAULTS: Final = ("killed", "frozen")


class Moving:
    """Aims faults at the steps of announced moves, which are too short for timed faults to hit."""

    def __init__(self, sim: Simulation, nemesis: Nemesis) -> None:
        self._sim = sim
        self._nemesis = nemesis
        self._rng = sim.fork_rng("moving")
        self._seen: set[tuple[str, PartitionId, int]] = set()  # step, partition, epoch
        sim.table_watchers.append(self._applied)
        self._move()
        self._observe_owners()

    def _move(self) -> None:
        if not self._sim.healthy:
            self._nemesis.pin()
            self._sim.timeline.after(self._rng.randint(*MOVE_EVERY_US), self._move)

    def _applied(self, table: Table) -> None:
        for partition in map(PartitionId, range(table.partitions)):
            was_announced = (STEPS[0], partition, table.epoch[partition]) in self._seen
            if partition in table.announced:
                self._reached(STEPS[0], table, partition)
            elif was_announced and table.phase[partition] is Phase.REVOKING:
                self._reached(STEPS[3], table, partition)

    def _observe_owners(self) -> None:
        if self._sim.healthy:
            return
        for _, member in self._sim.members():
            moves = member.router.moves
            for step, partitions in zip(STEPS[1:3], (moves._paused, moves._revoked), strict=True):
                for partition in partitions:
                    self._reached(step, member.table, partition)
        self._sim.timeline.after(OBSERVE_EVERY_US, self._observe_owners)

    def _reached(self, step: str, table: Table, partition: PartitionId) -> None:
        key = (step, partition, table.epoch[partition])
        if key in self._seen:
            return
        self._seen.add(key)
        if not self._sim.plan.quiet and self._rng.random() < DISRUPTED_SHARE[step]:
            strike = partial(self._strike, step, table.owner[partition], table.target[partition])
            self._sim.timeline.after(0, strike)

    def _strike(self, step: str, owner: MemberId, target: MemberId) -> None:
        sim, victim, fault = self._sim, self._rng.choice(VICTIMS), self._rng.choice(FAULTS)
        by_id = {process.me: process for process in sim.processes()}
        chosen = {"leader": sim.leader(), "owner": by_id.get(owner), "target": by_id.get(target)}
        process = chosen[victim]
        if sim.healthy or process is None:
            return
        if fault == "killed":
            process.machine.crash(power=False)
            sim.revive(process.machine)
        else:
            self._nemesis._freeze([process], self._rng.choice((SHORT_US, SHORT_US, LONG_US)))
        sim.counts[f"move {step}: {victim} {fault}"] += 1
