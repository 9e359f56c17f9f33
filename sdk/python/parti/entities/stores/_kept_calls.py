"""How the built-in stores keep the answers of calls with chosen ids, in the table `parti_call`.

A row's id is the hash of its entity, its *owner*, followed by the hash of the call. An erasure
deletes the owner's rows in its commit, up to a limit. If more remain, it adds a tombstone: a row
whose id is the owner and whose time is -1. The owner's earlier rows then count as deleted, and
`prune` removes them in batches, and last the tombstone.
"""

from typing import Final

ERASED_CALLS_MAX: Final = 100_000  # rows that the commit of an erasure deletes itself
