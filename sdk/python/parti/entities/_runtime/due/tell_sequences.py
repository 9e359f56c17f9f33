"""Keeps the tells of one sender to one receiver, a *tell sequence*, in order.

Their names have that order. A sender's commits are ordered too, so a query that sees a tell also
sees the earlier ones that have not run. A tell runs only if it is its sequence's first.

Any other tell that a poll finds is *parked*: its time becomes `PARKED_MS`, where no poll looks, and
the sequence's first tell is *marked*. The commit that deletes a marked tell wakes and marks the
next.
"""

import itertools
from collections import deque
from typing import Final, NamedTuple

from msgspec.structs import replace

from parti.entities import _limits as limits
from parti.entities._model.wire import PLANS, Plan, pack
from parti.entities._runtime.common import Common
from parti.entities._runtime.due.agenda import Queue
from parti.entities._runtime.due.stored_rows import FIRST_READ_ROWS, rows_after
from parti.entities._runtime.records import Effect, LoadedEntity, until_saved
from parti.entities.stores import Due
from parti.entities.stores._tell_sequences import FIRST_MS, PARKED_MS, sequence_of

CANCELLED: Final = "~cancelled"  # the method of a tell that only keeps its place in its sequence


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


class _Ahead(NamedTuple):
    """The tells that were read behind a marked one."""

    rows: deque[Due]  # the one that was woken last, and those after it
    limit: int  # of the query; it doubles while the sequence keeps running
    edits: int  # `LoadedEntity.edits` at the query


class TellSequences:
    """Reads an entity's sequences for one message. Its methods need the entity's lock."""

    __slots__ = ("_ahead", "_common", "_loaded")

    def __init__(self, common: Common, loaded: LoadedEntity) -> None:
        self._common = common
        self._loaded = loaded
        self._ahead: dict[str, _Ahead] = {}

    async def hold_back(self, queue: Queue, row: Due) -> Effect | None:
        """Return the effect that parks a sequence's queued tells, or None for its first tell."""
        sequence, has_links = sequence_of(row.name), row.name in queue.before
        await until_saved(self._loaded)
        limit = 1 if has_links else min(len(queue.rows), limits.SEQUENCE_ROWS_MAX)
        rows = await self._read(row, sequence, limit)
        if not rows or rows[0].name >= row.name:
            for earlier, later in itertools.pairwise(rows):
                if later.name in queue.rows:
                    queue.before[later.name] = earlier.name
            return None
        first, effect = rows[0], Effect(self._loaded, is_turn=False)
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

    async def following(self, row: Due) -> Due | None:
        """Return the next tell as its sequence's first, or None if polls find all that follow."""
        sequence, edits = sequence_of(row.name), self._loaded.edits
        ahead = self._ahead.get(sequence)
        if ahead and len(ahead.rows) > 1 and (ahead.rows[0].name, ahead.edits) == (row.name, edits):
            ahead.rows.popleft()
            return woken(ahead.rows[0], self._common.now_ms())
        await until_saved(self._loaded)
        limit = min(2 * ahead.limit, limits.SEQUENCE_ROWS_MAX) if ahead else FIRST_READ_ROWS
        rows, now_ms = await self._read(row, row.name, limit), self._common.now_ms()
        if len(rows) < limit and all(PARKED_MS < one.at_ms <= now_ms for one in rows):
            return None
        self._ahead[sequence] = _Ahead(deque(rows), limit, edits)
        return woken(rows[0], now_ms)

    async def _read(self, tell: Due, after: str, limit: int) -> list[Due]:
        """Return the stored rows of a tell's sequence that follow a name."""
        sequence = sequence_of(tell.name)
        rows = await rows_after(self._common, self._loaded, after, limit)
        return [row for row in rows if row.name.startswith(sequence)][:limit]
