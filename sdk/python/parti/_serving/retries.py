"""Tells the sidecar while a partition retries work during which an earlier worker died.

Such a retry is postponed for longer than the sidecar suspects a partition. Without this report, the
partition would move after each death, and kill one member's worker after another.
"""

from collections.abc import Generator
from contextlib import contextmanager

from parti._serving.outbox import Outbox


@contextmanager
def reported_retry(outbox: Outbox, partition: int) -> Generator[None]:
    """Report the block as a retry.

    The report is sent while the block saves its attempt, before the work can end this process.
    """
    outbox.count_retry(partition, 1)
    try:
        yield
    finally:
        outbox.count_retry(partition, -1)
