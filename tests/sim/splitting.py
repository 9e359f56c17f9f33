"""Splits in the simulator: asked for until they are done, with load and trouble at each step."""

from __future__ import annotations

from functools import partial
from typing import Final

from parti_shard.ids import PartitionId
from parti_shard.state_machine.commands import Split
from parti_shard.state_machine.table import Phase, Table
from tests.sim.timeline import MS
from tests.sim.troubles import LONG_US, SHORT_US, Troubles
from tests.sim.world import World

ASK_EVERY_US: Final = (50 * MS, 600 * MS)
BURSTS: Final = 4  # around each step
TROUBLED_SHARE: Final = 0.25  # of the steps
STEPS: Final = ("begun", "revoked", "divided")
VICTIMS: Final = ("owner frozen", "origin frozen", "worker frozen", "any trouble")


class Splitting:
    """A step takes a few milliseconds, which troubles that come by the clock would rarely hit."""

    def __init__(self, world: World, troubles: Troubles) -> None:
        self._world = world
        self._troubles = troubles
        self._rng = world.fork_rng("splitting")
        self._pending: set[PartitionId] = set()
        self._revoked: set[PartitionId] = set()
        world.table_watchers.append(self._applied)
        self._ask()

    def _ask(self) -> None:
        """Also too early, while a split is under way: the table has to refuse that."""
        world = self._world
        table, leader = world.raft_checks.canon.table, world.leader()
        wanted = [count for count in world.plan.splits if count > table.partitions]
        if not wanted:
            return
        if leader is not None and leader.member is not None and leader.member.table.level >= 2:
            leader.propose(Split(wanted[0]), lambda _outcome: None)
        world.timeline.after(self._rng.randint(*ASK_EVERY_US), self._ask)

    def _applied(self, table: Table) -> None:
        pending = set(table.splits.pending)
        revoked = {parent for parent in pending if table.phase[parent] is Phase.REVOKING}
        news = (pending - self._pending, revoked - self._revoked, self._pending - pending)
        self._pending, self._revoked = pending, revoked
        for step, parents in zip(STEPS, news, strict=True):
            if not parents:
                continue
            parent, after = self._rng.choice(sorted(parents)), self._world.timeline.after
            family = range(parent, self._world.plan.slots, table.splits.counts[-2])
            for _ in range(BURSTS):
                after(self._rng.randrange(10 * MS), partial(self._burst, family))
            if not self._world.plan.quiet and self._rng.random() < TROUBLED_SHARE:
                after(self._rng.randrange(2 * MS), partial(self._strike, step, table.owner[parent]))

    def _burst(self, family: range) -> None:
        client = self._rng.choice(self._world.machines).client
        if client is not None and client.alive and not client.paused:
            client.send(self._rng.choices(family, k=4), 20_000, idempotent_share=0.1)

    def _strike(self, step: str, owner: int) -> None:
        world, victim = self._world, self._rng.choice(VICTIMS)
        found = [one for one in world.processes() if (one.me != owner) == ("origin" in victim)]
        if world.healthy or not found:
            return
        process = self._rng.choice(found)
        actor = process.machine.worker if "worker" in victim else process
        if victim == "any trouble":
            self._troubles._draw()
        elif actor is not None:
            self._troubles._freeze([actor], self._rng.choice((SHORT_US, SHORT_US, LONG_US)))
        world.counts[f"split {step}: {victim}"] += 1
