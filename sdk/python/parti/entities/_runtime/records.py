"""A worker's in-memory records of a partition, an entity, and an unsaved turn."""

from __future__ import annotations

import asyncio
import enum
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Any

from parti.entities._runtime.agenda import Agenda
from parti.entities._runtime.receipts import Receipt, Receipts
from parti.entities.stores import Due, DueId, EntityId, Fence, Saved


@dataclass(slots=True, eq=False)
class Holding:
    """A partition that this worker has taken in the store, with its entities in memory.

    Memory equals the store plus the unsaved effects. When that is no longer certain, the whole
    holding is dropped and the partition is taken again.
    """

    fence: Fence
    buckets: int
    receipts: Receipts
    taken_ms: int  # rows that were due before this time may have begun at an earlier owner
    agenda: Agenda = field(default_factory=Agenda)
    cells: dict[EntityId, Cell] = field(default_factory=dict)
    dropped: bool = False

    def holds(self, key_hash: int) -> bool:
        return key_hash % self.fence.modulus == self.fence.partition


@dataclass(slots=True, eq=False)
class Cell:
    """An entity in memory. Its state is also kept as bytes, so that a failed turn can be undone."""

    holding: Holding
    id: EntityId
    state: bytes = b""  # after the last turn, saved or not; empty until it is loaded
    unknown: bytes = b""  # saved fields that this code does not have
    in_store: bool = False  # the store has, or is about to get, exactly this state
    is_new: bool = False  # it has no row in the store, or its row is about to be deleted
    instance: Any = None  # only if it has attributes that are not saved
    tasks: dict[asyncio.Task[Any], Any] | None = None  # with the object that started each
    unsaved: Effect | None = None  # the latest effect, until it is saved
    revision: bytes | None = None  # of the loaded state, until a commit checks it
    users: int = 0
    shared_calls: int = 0  # that are running their method
    slow: bool = False  # a call recently gave up waiting for the lock
    lock: asyncio.Lock | None = None  # while it has users


class Outcome(enum.Enum):
    """The result of trying to save an effect."""

    SAVED = enum.auto()
    NOT_SAVED = enum.auto()
    UNKNOWN = enum.auto()
    REFUSED = enum.auto()  # the store rejected this effect's data


@dataclass(slots=True, eq=False)
class Effect:
    """All that one turn writes."""

    cell: Cell
    states: dict[EntityId, Saved | None] = field(default_factory=dict)
    due: dict[DueId, Due | None] = field(default_factory=dict)
    attempts: list[Due] = field(default_factory=list)  # rows that are rewritten but stay claimed
    revision: bytes | None = None  # of the loaded state, if this is the first effect based on it
    receipts: Sequence[Receipt] = ()
    size_bytes: int = 0
    why: str = ""  # the reason, if it was not saved
    waiters: list[asyncio.Future[Outcome]] = field(default_factory=list)

    def outcome(self) -> asyncio.Future[Outcome]:
        """Return a new future for the outcome; cancelling it does not affect other waiters."""
        future: asyncio.Future[Outcome] = asyncio.get_running_loop().create_future()
        self.waiters.append(future)
        return future

    def settle(self, outcome: Outcome, why: str = "") -> None:
        self.why = why
        if self.cell.unsaved is self:
            self.cell.unsaved = None
        for future in self.waiters:
            if not future.done():
                future.set_result(outcome)
