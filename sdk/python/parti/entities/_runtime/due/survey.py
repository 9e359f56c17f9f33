"""Reads from the database which reminders and tells fail or are blocked, for the metrics.

So a move or a restart clears no problem that remains. The queries run in the background, and are
no part of a move's pause.

The search for blocked sequences also wakes those without a leader, because a statement by hand may
delete a sequence's first tell without waking the next.
"""

import asyncio
import contextlib
from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping, Sequence
from itertools import batched

from parti.entities import _limits as limits
from parti.entities._runtime.common import Common
from parti.entities._runtime.database_errors import DatabaseUnavailableError
from parti.entities._runtime.due.status import keeps_failing, readable_plan
from parti.entities._runtime.due.stored_rows import behind, first_rows
from parti.entities._runtime.records import HeldPartition
from parti.entities.stores import Due, Window
from parti.entities.stores._tell_sequences import FIRST_MS, sequence_of


class Survey:
    """Keeps `failing` and `blocked` of a worker's partitions up to date."""

    def __init__(self, common: Common, partitions: Mapping[int, HeldPartition]) -> None:
        self._common = common
        self._partitions = partitions
        self._lock = asyncio.Lock()

    async def renew(self) -> bool:
        """Read what is missing or old, and return whether a new partition has a problem."""
        async with self._lock:
            new = [x for x in self._partitions.values() if not x.failing.is_surveyed]
            with contextlib.suppress(DatabaseUnavailableError):  # it is logged, and callers retry
                await self._find_blocked()
                for some in batched(new, limits.BATCH_ITEMS_MAX, strict=False):
                    await self._find_failing(some)
            return any(held.failing.names or held.blocked for held in new)

    async def _find_failing(self, partitions: Sequence[HeldPartition]) -> None:
        """Read the rows that are due within the longest pause after a failure.

        Rows that were overdue at the take are about to run, which counts them.
        """
        until_ms = (
            self._common.now_ms() + limits.DUE_RETRIES.longest_ms + limits.CLOCKS_APART_MS_MAX
        )
        unread = [
            (held, Window(bucket, *held.fence[:2], max(FIRST_MS, held.taken_ms), 0))
            for held in partitions
            for bucket in held.own_buckets()
        ]
        # Most partitions have few such rows, so the first query is for all of them.
        for rest in await self._read_failing(unread, until_ms) if unread else ():
            unread = [rest]
            while unread and not rest[0].dropped:
                unread = await self._read_failing(unread, until_ms)
                await asyncio.sleep(limits.SURVEY_PAUSE_S)
        for held in partitions:
            held.failing.is_surveyed = True

    async def _read_failing(
        self, unread: list[tuple[HeldPartition, Window]], until_ms: int
    ) -> list[tuple[HeldPartition, Window]]:
        """Note the failing rows in the next page of each window, and return the remaining ones."""
        rows_max = max(1, limits.SURVEY_ROWS_MAX // len(unread))
        bytes_max = limits.COMMIT_BYTES_TARGET // len(unread)
        windows = [x._replace(rows_max=rows_max, bytes_max=bytes_max) for _, x in unread]
        remaining = []
        with contextlib.ExitStack() as reading:
            found = {x: reading.enter_context(x.failing.reading()) for x in dict(unread)}
            pages = await self._common.ask(self._common.database.due(windows, until_ms))
            for (held, window), (rows, later_ms) in zip(unread, pages, strict=True):
                plans = ((row, readable_plan(row)) for row in rows)
                found[held] += [row[:3] for row, plan in plans if plan and keeps_failing(row, plan)]
                next_ms = rows[-1].at_ms if len(rows) >= rows_max else later_ms
                if next_ms is not None and next_ms <= until_ms:
                    # A query cannot continue within a millisecond. Its other rows are counted when
                    # they run.
                    is_stuck = next_ms == window.from_ms and len(unread) == 1
                    remaining.append((held, window._replace(from_ms=next_ms + is_stuck)))
        return remaining

    async def _find_blocked(self) -> None:
        """Renew `HeldPartition.blocked` where it is old. The next rescan finds the woken tells."""
        common, now_ms = self._common, self._common.now_ms()
        stale = [
            x
            for x in self._partitions.values()
            if abs(now_ms - x.surveyed_ms) >= limits.BLOCKED_SEQUENCES_EVERY_MS
        ]
        heads = await _heads(common, {bucket for one in stale for bucket in one.own_buckets()})
        for held in stale:
            rows = (row for bucket in held.own_buckets() for row in heads[bucket])
            own = [row for row in rows if held.holds(row.hash_high << 32 | row.hash_low)]
            # While its first tell stays, a sequence's oldest waiting tell stays too.
            new = {sequence_of(row.name): row for row in own if row.name not in held.blocked}
            blocked = {row.name: held.blocked[row.name] for row in own if row.name in held.blocked}
            async for row in first_rows(common, [behind(head, 1) for head in new.values()]):
                plan = readable_plan(row)
                blocked[new[sequence_of(row.name)].name] = row.kind, plan.at_ms if plan else now_ms
            held.surveyed_ms, held.blocked = now_ms, blocked


def blocked_senders(partitions: Iterable[HeldPartition], now_ms: int) -> tuple[dict[str, int], int]:
    """Return the blocked sequences by the receiver's kind, and the oldest waiting tell's age."""
    heads = [head for held in partitions for head in held.blocked.values()]
    since_ms = min((since_ms for _, since_ms in heads), default=now_ms)
    return Counter(kind for kind, _ in heads), max(0, now_ms - since_ms)


async def _heads(common: Common, buckets: set[int]) -> dict[int, list[Due]]:
    """Return the first tell of each blocked sequence, by bucket."""
    heads, size = defaultdict[int, list[Due]](list), limits.BATCH_ITEMS_MAX
    after = [(bucket, "") for bucket in buckets]
    while after:
        page, after = after[:size], after[size:]
        rows = await common.ask(common.database.blocked_sequences(page, size))
        for row in rows:
            heads[row.bucket].append(row)
        full = (
            bucket for bucket, count in Counter(x.bucket for x in rows).items() if count >= size
        )
        after += [(bucket, max(row.name for row in heads[bucket][-size:])) for bucket in full]
    return heads
