"""How the built-in stores keep the answers of calls with chosen ids, and delete expired answers.

A row's id in `parti_call` is the hash of its entity, its *owner*, followed by the hash of the call.
An erasure deletes the owner's rows in its commit, up to a limit. If more remain, it adds a
tombstone: a row whose id is the owner and whose time is -1. The owner's earlier rows then count as
deleted, and `prune` removes them in batches, and last the tombstone. Its `digest` is the id up to
which that is done.

In the limits below, a row counts once more for every 2,000 bytes of its answer, because PostgreSQL
stores a large value in rows of that size.
"""

import time
from collections.abc import Awaitable, Callable
from typing import Final

ERASED_CALLS_MAX: Final = 1_000  # rows that the erasures of one commit delete themselves
PRUNED_ROWS_MAX: Final = 1_000  # of each sort, in one transaction of `prune`
PRUNE_S_MAX: Final = 2.5  # after this time, `prune` leaves the rest to its next call
TOMBSTONES_MAX: Final = 16  # that one such transaction works on
CHUNK_BYTES: Final = 2_000


async def in_batches(delete_batch: Callable[[], Awaitable[bool]]) -> None:
    """Call a function while it returns that more rows remain, for a limited time."""
    deadline = time.monotonic() + PRUNE_S_MAX
    while await delete_batch() and time.monotonic() < deadline:
        pass
