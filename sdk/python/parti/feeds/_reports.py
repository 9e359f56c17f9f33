"""Tells the sidecar how many records have run and failed, and which feeds reach their broker.

Records do not pass the sidecar, which needs these facts so that the operator can hold a release.
"""

import asyncio
from collections.abc import Callable

import xxhash

from parti._serving.handler import GiveBack, is_indirect
from parti._serving.outbox import Outbox
from parti._values import Message
from parti.feeds import _limits as limits
from parti_proto import app_pb2


class RecordCounts:
    """The outcomes of a worker's records since its last report."""

    def __init__(self) -> None:
        self.finished = 0
        self._failed = 0
        self._key_hashes: set[int] = set()

    def add_failure(self, message: Message, error: BaseException) -> None:
        """Count a failed attempt if its handler caused it. A partition stands in for no key."""
        if isinstance(error, GiveBack) or is_indirect(error):
            return
        self._failed += 1
        if len(self._key_hashes) < limits.REPORTED_KEYS_MAX:
            key = message.key
            self._key_hashes.add(xxhash.xxh3_64_intdigest(key) if key else message.partition)

    def take(self) -> app_pb2.FeedCounts:
        """Return the counts, and reset them."""
        counts = app_pb2.FeedCounts(
            calls=self.finished + self._failed,
            failed_calls=self._failed,
            failing_key_hashes=self._key_hashes,
        )
        self.finished, self._failed, self._key_hashes = 0, 0, set()
        return counts


async def keep_reporting(
    records: RecordCounts, connected: Callable[[], dict[str, bool]], outbox: Outbox
) -> None:
    """Queue a report at once, and then whenever something has changed, until cancelled."""
    reported: dict[str, bool] = {}
    while True:
        counts, current = records.take(), connected()
        if counts.calls or current != reported:
            counts.connected.update(current)
            outbox.report_feeds(counts)
            reported = current
        await asyncio.sleep(limits.REPORT_EVERY_S)
