"""Request splits until they are done, and inject load and faults at each of their steps."""

from functools import partial
from typing import Final

from parti_shard.ids import PartitionId
from parti_shard.state_machine.commands import Split
from parti_shard.state_machine.table import Phase, Table
from tests.sim.nemesis import LONG_US, SHORT_US, Nemesis
from tests.sim.simulation import Simulation
from tests.sim.timeline import MS

ASK_EVERY_US: Final = (50 * MS, 600 * MS)
BURSTS: Final = 4  # around each step
DISRUPTED_SHARE: Final = 0.25  # of the steps
STEPS: Final = ("begun", "revoked", "divided")
VICTIMS: Final = ("owner frozen", "origin frozen", "worker frozen", "any disruption")


class Splitting:
    """Aims faults at a split's steps, which are too short for timed faults to hit."""

    def __init__(self, sim: Simulation, nemesis: Nemesis) -> None:
        self._sim = sim
        self._nemesis = nemesis
        self._rng = sim.fork_rng("splitting")
        self._pending: set[PartitionId] = set()
        self._revoked: set[PartitionId] = set()
        sim.table_watchers.append(self._applied)
        self._ask()

    def _ask(self) -> None:
        """Request the next split repeatedly, even during one: the table must refuse that."""
        sim = self._sim
        table, leader = sim.raft_checks.canon.table, sim.leader()
        wanted = [count for count in sim.plan.splits if count > table.partitions]
        if not wanted:
            return
        if leader is not None and leader.member is not None and leader.member.table.level >= 2:
            leader.propose(Split(wanted[0]), lambda _outcome: None)
        sim.timeline.after(self._rng.randint(*ASK_EVERY_US), self._ask)

    def _applied(self, table: Table) -> None:
        pending = set(table.splits.pending)
        revoked = {parent for parent in pending if table.phase[parent] is Phase.REVOKING}
        changes = (pending - self._pending, revoked - self._revoked, self._pending - pending)
        self._pending, self._revoked = pending, revoked
        for step, parents in zip(STEPS, changes, strict=True):
            if not parents:
                continue
            parent, after = self._rng.choice(sorted(parents)), self._sim.timeline.after
            family = range(parent, self._sim.plan.slots, table.splits.counts[-2])
            for _ in range(BURSTS):
                after(self._rng.randrange(10 * MS), partial(self._burst, family))
            if not self._sim.plan.quiet and self._rng.random() < DISRUPTED_SHARE:
                after(self._rng.randrange(2 * MS), partial(self._strike, step, table.owner[parent]))

    def _burst(self, family: range) -> None:
        client = self._rng.choice(self._sim.machines).client
        if client is not None and client.alive and not client.paused:
            client.send(self._rng.choices(family, k=4), 20_000, idempotent_share=0.1)

    def _strike(self, step: str, owner: int) -> None:
        sim, victim = self._sim, self._rng.choice(VICTIMS)
        found = [one for one in sim.processes() if (one.me != owner) == ("origin" in victim)]
        if sim.healthy or not found:
            return
        process = self._rng.choice(found)
        actor = process.machine.worker if "worker" in victim else process
        if victim == "any disruption":
            self._nemesis._draw()
        elif actor is not None:
            self._nemesis._freeze([actor], self._rng.choice((SHORT_US, SHORT_US, LONG_US)))
        sim.counts[f"split {step}: {victim}"] += 1
