"""The last moves of partitions, found in the histories of the table."""

from __future__ import annotations

import asyncio
import heapq
from collections.abc import Iterator
from typing import Final, NamedTuple

from parti_shard.ids import MemberId
from parti_shard.state_machine.history import CHANGES_KEPT, Change, PartitionChange
from parti_shard.state_machine.table import Table
from parti_sidecar.app_api.table_messages import member_name

MOVES_SHOWN: Final = 10
_PARTITIONS_PER_TURN: Final = 1_024  # all of a large table at once would hold up the event loop

# The index of a grant, its partition, the grant, and the change before it.
_Grant = tuple[int, int, PartitionChange, PartitionChange | None]


class Move(NamedTuple):
    """One grant; `source` is empty for the first one of a partition."""

    at_unix_ms: int
    partition: int
    source: str
    target: str
    cause: str
    epoch: int


class LastMoves:
    """Searches again only after a grant, each of which raises an epoch."""

    def __init__(self) -> None:
        self._epochs = 0
        self._moves: list[Move] = []

    async def of(self, table: Table) -> list[Move]:
        """The newest first."""
        epochs = sum(table.epoch)
        if epochs != self._epochs:
            newest: list[_Grant] = []
            for first in range(0, table.partitions, _PARTITIONS_PER_TURN):
                found = (*newest, *_grants(table, first))
                newest = heapq.nlargest(MOVES_SHOWN, found)
                await asyncio.sleep(0)
            self._epochs, self._moves = epochs, [_move(table, each) for each in newest]
        return self._moves


def _grants(table: Table, first: int) -> Iterator[_Grant]:
    for partition, changes in enumerate(table.history[first : first + _PARTITIONS_PER_TURN], first):
        before = None
        for change in changes:
            # Of the oldest change in a full history nobody knows what came before.
            if change.change is Change.GRANTED and (before or len(changes) < CHANGES_KEPT):
                yield change.at_index, partition, change, before
            before = change


def _move(table: Table, found: _Grant) -> Move:
    _, partition, grant, before = found
    source = _name(table, before.member) if before is not None else ""
    target = _name(table, grant.member)
    return Move(grant.at_unix_ms, partition, source, target, grant.cause.label, grant.epoch)


def _name(table: Table, member: MemberId) -> str:
    return member_name(table, member) or "(removed)"
