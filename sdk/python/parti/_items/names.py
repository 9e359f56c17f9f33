"""A worker's copy of the names in an item set: listed once, then updated by one watch.

A worker keeps all names, so a newly assigned partition needs no scan. The names are only hints:
each item is read from the store before it starts.
"""

import asyncio
import logging
from collections import defaultdict
from collections.abc import Callable, Collection
from contextlib import aclosing

from xxhash import xxh3_64_intdigest

from parti._errors import PartiError, Reason
from parti._kv.client import Kv
from parti._transport import calls as transport

logger = logging.getLogger("parti.items")

# Identifies a partition as (partition count, partition number), because during a split a worker
# holds partitions of two different counts.
Place = tuple[int, int]


class Names:
    """Tracks a set's names and calls `changed(place, name)` for each that may have changed."""

    def __init__(self, prefix: bytes, changed: Callable[[Place, bytes], None]) -> None:
        self.listed = asyncio.Event()
        self._prefix = prefix
        self._changed = changed
        self._all: set[bytes] = set()
        self._by_count: dict[int, defaultdict[int, set[bytes]]] = {}

    def at(self, place: Place, in_use: Collection[Place]) -> set[bytes]:
        """Return the item names in a partition, and report later changes under its partition
        count.
        """
        count, partition = place
        if count not in self._by_count:
            for unused in self._by_count.keys() - {used for used, _ in in_use}:
                del self._by_count[unused]
            by_partition = self._by_count[count] = defaultdict(set)
            for name in self._all:
                by_partition[xxh3_64_intdigest(name) % count].add(name)
        return set(self._by_count[count].get(partition, ()))

    async def follow(self, kv: Kv) -> None:
        """Keep the names current until cancelled; list the set again after missed changes."""
        backoff = transport.Backoff()
        while True:
            try:
                revision = await self._list(kv)
                async with aclosing(kv.watch(self._prefix, after=revision)) as changes:
                    async for change in changes:
                        backoff.reset()
                        name = change.key.removeprefix(self._prefix)
                        self._note(name, exists=change.value is not None)
            except PartiError as error:
                if error.reason is not Reason.COMPACTED:
                    logger.warning("cannot read the items %s: %s", self._prefix.decode(), error)
            await asyncio.sleep(backoff.next_s())

    async def _list(self, kv: Kv) -> int:
        """List all names; return the oldest page's revision, from which a watch misses nothing."""
        missing = set(self._all)
        revisions: list[int] = []
        after, more = None, True
        while more:
            page = await kv.page(self._prefix, after=after, keys_only=True, stale=True)
            revisions.append(page.revision)
            more = page.more
            for after, _ in page.items:
                name = after.removeprefix(self._prefix)
                missing.discard(name)
                self._note(name, exists=True)
        for name in missing:
            self._note(name, exists=False)
        self.listed.set()
        return min(revisions)

    def _note(self, name: bytes, *, exists: bool) -> None:
        note = set.add if exists else set.discard
        note(self._all, name)
        digest = xxh3_64_intdigest(name)
        for count, by_partition in self._by_count.items():
            note(by_partition[digest % count], name)
            self._changed((count, digest % count), name)
