"""Finds the sequences whose tells are parked, for the metrics and to wake those without a leader.

A statement by hand may delete a sequence's first tell without waking the next. The search costs
two index lookups per blocked sequence, so it runs in the background and not in a move.
"""

import contextlib
from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping

from parti.entities import _limits as limits
from parti.entities._runtime.common import Common
from parti.entities._runtime.database_errors import DatabaseUnavailableError
from parti.entities._runtime.records import HeldPartition
from parti.entities.stores import Due


async def survey_sequences(common: Common, partitions: Mapping[int, HeldPartition]) -> None:
    """Renew `HeldPartition.blocked` where it is old. The next rescan finds the woken tells."""
    now_ms = common.now_ms()
    stale = [
        x
        for x in partitions.values()
        if abs(now_ms - x.surveyed_ms) >= limits.BLOCKED_SEQUENCES_EVERY_MS
    ]
    with contextlib.suppress(DatabaseUnavailableError):  # which is logged, and the caller retries
        heads = await _heads(common, {bucket for one in stale for bucket in one.own_buckets()})
        for held in stale:
            rows = (row for bucket in held.own_buckets() for row in heads[bucket])
            held.surveyed_ms, held.blocked = (
                now_ms,
                {
                    row.name: held.blocked.get(row.name, (row.kind, now_ms))
                    for row in rows
                    if held.holds(row.hash_high << 32 | row.hash_low)
                },
            )


def blocked_senders(partitions: Iterable[HeldPartition], now_ms: int) -> tuple[dict[str, int], int]:
    """Return the blocked sequences by the receiver's kind, and the longest time behind one tell."""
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
