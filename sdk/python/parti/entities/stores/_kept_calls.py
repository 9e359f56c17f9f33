"""How the built-in stores keep the answers of calls with chosen ids, in the table `parti_call`.

A row's id is the hash of its entity, its *owner*, followed by the hash of the call. An erasure
deletes the owner's rows in its commit, up to a limit. If more remain, it adds a tombstone: a row
whose id is the owner and whose time is -1. The owner's earlier rows then count as deleted, and
`prune` removes them in batches, and last the tombstone.
"""

from collections.abc import Sequence
from typing import Final, Protocol, cast

from parti.entities.stores._interface import Store
from parti.entities.stores._receipt_rows import receipt_rows_of

ERASED_CALLS_MAX: Final = 100_000  # rows that the commit of an erasure deletes itself


class KeptCalls(Protocol):
    """The queries of a store that saves `Write.calls`."""

    async def kept(self, ids: Sequence[bytes], now_ms: int) -> dict[bytes, tuple[bytes, bytes]]:
        """Return the answer and the hash of the arguments of each call that has not expired."""
        ...

    async def keeps_any(self, owner: bytes) -> bool:
        """Return whether an entity has a row."""
        ...


def kept_calls_of(store: Store) -> KeptCalls | None:
    """Return a built-in store, or None: any other store may have to encrypt what it saves."""
    return None if receipt_rows_of(store) is None else cast("KeptCalls", store)
