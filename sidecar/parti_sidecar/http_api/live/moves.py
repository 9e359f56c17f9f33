"""Find the most recent partition moves in the table's partition histories."""

import asyncio
import heapq
from collections.abc import Iterator
from typing import Final, NamedTuple

from parti_shard.ids import MemberId
from parti_shard.state_machine.history import CHANGES_KEPT, Change, PartitionChange
from parti_shard.state_machine.table import Table
from parti_sidecar.app_api.table_messages import member_name

MOVES_SHOWN: Final = 10
_PARTITIONS_PER_STEP: Final = 1_024  # scanning a large table at once would block the event loop

# The index of a grant, its partition, the grant, and the change before it.
_Grant = tuple[int, int, PartitionChange, PartitionChange | None]


class Move(NamedTuple):
    """One change of owner; `source` is empty for a partition's first grant."""

    at_unix_ms: int
    partition: int
    source: str
    target: str
    cause: str
    epoch: int


class LastMoves:
    """Caches the latest moves, and rescans only when a grant has raised an epoch."""

    def __init__(self) -> None:
        self._epochs = 0
        self._moves: list[Move] = []

    async def of(self, table: Table) -> list[Move]:
        """Return the latest moves, newest first."""
        epochs = sum(table.epoch)
        if epochs != self._epochs:
            newest: list[_Grant] = []
            for first in range(0, table.partitions, _PARTITIONS_PER_STEP):
                found = (*newest, *_grants(table, first))
                newest = heapq.nlargest(MOVES_SHOWN, found)
                await asyncio.sleep(0)
            self._epochs, self._moves = epochs, [_move(table, each) for each in newest]
        return self._moves


def _grants(table: Table, first: int) -> Iterator[_Grant]:
    for partition, changes in enumerate(table.history[first : first + _PARTITIONS_PER_STEP], first):
        before = None
        for change in changes:
            # Skip the oldest change of a truncated history: its predecessor is unknown.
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
