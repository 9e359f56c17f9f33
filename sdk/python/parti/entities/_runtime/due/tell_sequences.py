"""Keeps the tells of one sender to one receiver, a *tell sequence*, in order.

Their names have that order. A sender's commits are ordered too, so a query that sees a tell also
sees the earlier ones that have not run. A tell runs only if it is its sequence's first.

Any other tell that a poll finds is *parked*: its time becomes `PARKED_MS`, where no poll looks, and
the sequence's first tell is *marked*. The commit that deletes a marked tell wakes and marks the
next.
"""

import itertools
from collections import deque
from dataclasses import dataclass
from typing import Final, NamedTuple

from msgspec.structs import replace

from parti._serving.handler import GiveBack
from parti.entities import _limits as limits
from parti.entities._model.wire import PLANS, Plan, pack
from parti.entities._runtime.common import Common
from parti.entities._runtime.due.agenda import Queue
from parti.entities._runtime.due.status import readable_plan
from parti.entities._runtime.due.stored_rows import behind, giving_back, read_spans, whole_row
from parti.entities._runtime.records import Effect, LoadedEntity, until_saved
from parti.entities.stores import Due, Span
from parti.entities.stores._tell_sequences import FIRST_MS, PARKED_MS, sequence_of

CANCELLED: Final = "~cancelled"  # the method of a tell that only keeps its place in its sequence
_FIRST_READ_ROWS: Final = 4


def is_marked(row: Due, plan: Plan) -> bool:
    """Return whether parked tells may follow this one. Older stored rows lack `leads`."""
    return bool(plan.leads or plan.failures or plan.attempts) or row.at_ms <= FIRST_MS


def woken(row: Due, now_ms: int) -> Due:
    """Return a tell as its sequence's first: marked, and due unless it pauses after a failure."""
    plan = PLANS.unpack(row.call)
    if row.at_ms != PARKED_MS and is_marked(row, plan):
        return row
    return row._replace(at_ms=max(FIRST_MS, now_ms), call=pack(replace(plan, leads=True)))


def cancelled(row: Due, at_ms: int) -> Due:
    """Return a tell that does nothing. The next one names it, and would not wait without it."""
    return row._replace(at_ms=max(FIRST_MS, at_ms), call=pack(Plan(CANCELLED, at_ms, leads=True)))


def rewrite(effect: Effect, tells: list[Due]) -> None:
    """Let an effect change stored tells. Its commit fails if a restore has undone one of them."""
    effect.due |= {row[:3]: row for row in tells}
    effect.rewritten = [*effect.rewritten, *(row[:3] for row in tells)]
    effect.size_bytes += sum(len(row.call) + limits.ROW_BYTES for row in tells)


@dataclass(slots=True)
class ReadAhead:
    """The memory of the tells that a worker's entities have read before their turn.

    They count until their message ends, because it keeps each one that it has run.
    """

    size_bytes: int = 0  # including what running queries may return
    readers: int = 0

    def room(self, own_bytes: int) -> int:
        """Return how many more bytes an entity may read that has read this many."""
        share_bytes = min(limits.READ_AHEAD_BYTES_MAX // self.readers, limits.COMMIT_BYTES_TARGET)
        return max(0, min(limits.READ_AHEAD_BYTES_MAX - self.size_bytes, share_bytes - own_bytes))


class _Ahead(NamedTuple):
    """The tells that were read behind a marked one. Those beyond the limit lack their call."""

    after: str  # that one's name
    rows: deque[Due]
    has_calls: bool  # at least the first one fitted
    is_all: bool  # the sequence had no further tell
    edits: int  # `LoadedEntity.edits` at the query


class TellSequences:
    """Reads an entity's sequences for one message. Its methods need the entity's lock.

    Only `park`, an erasure or a repair can outdate what it has read: polls find any new tell.
    """

    __slots__ = ("_ahead", "_common", "_loaded", "_memory", "_rows_max", "_size_bytes")

    def __init__(self, common: Common, loaded: LoadedEntity, memory: ReadAhead) -> None:
        self._common = common
        self._loaded = loaded
        self._memory = memory
        self._ahead: dict[str, _Ahead] = {}
        self._size_bytes = 0
        self._rows_max = _FIRST_READ_ROWS  # it doubles while the sequences keep running
        memory.readers += 1

    def close(self) -> None:
        self._ahead.clear()
        self._count(-self._size_bytes)
        self._memory.readers -= 1

    async def hold_back(self, queue: Queue, row: Due) -> Effect | None:
        """Return the effect that parks a sequence's queued tells, or None for its first tell."""
        sequence, has_links = sequence_of(row.name), row.name in queue.before
        await until_saved(self._loaded)
        limit = 1 if has_links else min(len(queue.rows), limits.SEQUENCE_ROWS_MAX)
        span = Span(row.kind, row.key, sequence, sequence + "~", limit, limits.SMALL_CALL_BYTES)
        with giving_back():
            (rows,) = await read_spans(self._common, [span])
        if not rows or rows[0].name >= row.name:
            for earlier, later in itertools.pairwise(rows):
                if later.name in queue.rows:
                    queue.before[later.name] = earlier.name
            return None
        first, effect = await self._whole(rows[0]), Effect(self._loaded, is_turn=False)
        self.park(effect, queue, first)
        if (leader := woken(first, self._common.now_ms())) is not first:
            rewrite(effect, [leader])
        elif queued := queue.rows.get(first.name):  # this copy lacks an attempt that was saved
            queue.rows[first.name] = woken(queued, queued.at_ms)
        return effect

    def park(self, effect: Effect, queue: Queue, first: Due) -> None:
        """Let an effect park the queued tells behind their sequence's first."""
        sequence = sequence_of(first.name)
        self._ahead.pop(sequence, None)
        later = (
            x for x in queue.rows.values() if x.name > first.name and x.name.startswith(sequence)
        )
        rewrite(effect, [row._replace(at_ms=PARKED_MS) for row in later])

    async def following(self, queue: Queue, row: Due) -> Due | None:
        """Return the next tell as its sequence's first, or None if polls find all that follow."""
        if not self._knows_next(row):
            await self._read_ahead(queue, row)
        ahead = self._ahead[sequence_of(row.name)]
        while ahead.rows and ahead.rows[0].name <= row.name:
            ahead.rows.popleft()
        now_ms = self._common.now_ms()
        if ahead.is_all and all(PARKED_MS < one.at_ms <= now_ms for one in ahead.rows):
            return None
        return woken(await self._whole(ahead.rows[0]), now_ms)

    def is_counted(self, tell: Due) -> bool:
        """Return whether the memory of a tell from `following` counts, so that it may be queued."""
        ahead = self._ahead.get(sequence_of(tell.name))
        return bool(ahead and ahead.rows[0].call)

    def _knows_next(self, row: Due) -> bool:
        """Return whether another query would add nothing about the tell that follows this one."""
        ahead = self._ahead.get(sequence_of(row.name))
        if ahead is None or row.name < ahead.after or ahead.edits != self._loaded.edits:
            return False
        following = next((x for x in ahead.rows if x.name > row.name), None)
        return bool(following.call or not ahead.has_calls) if following else ahead.is_all

    async def _read_ahead(self, queue: Queue, row: Due) -> None:
        """Read behind this tell, and behind the marked ones of other sequences, in one query."""
        await until_saved(self._loaded)
        tells = {sequence_of(row.name): row}
        for other in queue.rows.values():
            sequence = sequence_of(other.name)
            is_new = sequence and sequence not in tells and not self._knows_next(other)
            if is_new and (plan := readable_plan(other)) and is_marked(other, plan):
                tells[sequence] = other
        rows_max = min(self._rows_max, max(_FIRST_READ_ROWS, limits.NAMES_PAGE_ROWS // len(tells)))
        self._rows_max = min(2 * self._rows_max, limits.SEQUENCE_ROWS_MAX)
        self._count(room_bytes := self._memory.room(self._size_bytes))
        spans = [behind(x, rows_max, room_bytes // len(tells)) for x in tells.values()]
        with giving_back():
            found = await read_spans(self._common, spans)
        self._count(sum(len(one.call) for rows in found for one in rows) - room_bytes)
        for (sequence, tell), rows in zip(tells.items(), found, strict=True):
            has_calls, is_all = bool(rows and rows[0].call), len(rows) < rows_max
            ahead = _Ahead(tell.name, deque(rows), has_calls, is_all, self._loaded.edits)
            self._ahead[sequence] = ahead

    async def _whole(self, row: Due) -> Due:
        """Return a row with its call."""
        whole = row if row.call else await whole_row(self._common, row[:3])
        if whole is None:
            raise GiveBack("a tell was deleted outside of parti")
        return whole

    def _count(self, size_bytes: int) -> None:
        self._size_bytes += size_bytes
        self._memory.size_bytes += size_bytes
