"""`client.items(name)`: adding, removing and listing the items of one set."""

import builtins
from collections.abc import Iterable, Mapping
from datetime import timedelta
from itertools import batched
from typing import Any

from parti._arguments import as_text, listed, whole
from parti._errors import NotExecuted, PartiError, Reason
from parti._kv.client import Kv
from parti._kv.values import Delete, Put
from parti_common.formats import items
from parti_common.formats.items import ItemSpec


class ItemSet:
    """A set of named items. Get it as `client.items("tenants")`.

    A change returns once the cluster has stored it; the item's owner acts on it shortly after.
    Changing an item that a PartiCluster declares raises `NotExecuted` with reason CONFLICT.
    """

    def __init__(self, kv: Kv, name: str, timeout: float | timedelta) -> None:
        self.name = as_text(name, "name of the set")
        self._prefix = items.prefix_of(self.name)
        self._kv = kv
        self._timeout = timeout

    async def add(self, name: str, *, weight: int = 1, data: Any = None) -> bool:
        """Add an item, or replace its weight and data; return whether it is new."""
        return await self.add_many([ItemSpec(name, weight, data)]) == 1

    async def add_many(self, added: Iterable[str | ItemSpec]) -> int:
        """Add names or `ItemSpec`s; return how many are new.

        All items are validated first, then written in batches. An error describes the batch that
        failed, and its note gives the number of items stored before. Repeating the call is safe.
        """
        if isinstance(added, Mapping):
            raise TypeError("expected a list of names or ItemSpecs, not a mapping")
        puts = {}
        for one in listed(added, (str, ItemSpec), "names or ItemSpecs"):
            name, weight, data = ItemSpec(one) if isinstance(one, str) else one
            key = self._key(name)
            puts[key] = Put(key, items.value_of(ItemSpec(name, whole(weight, "weight"), data)))
        return len(puts) - await self._write(puts)

    async def remove(self, name: str) -> bool:
        """Remove an item; return whether it existed."""
        key = self._key(name)
        return await self._write({key: Delete(key)}) == 1

    async def remove_many(self, names: Iterable[str]) -> int:
        """Remove items, in batches like `add_many`; return how many existed."""
        keys = map(self._key, listed(names, str, "names"))
        return await self._write({key: Delete(key) for key in keys})

    async def get(self, name: str) -> ItemSpec | None:
        """Return an item, or None if it does not exist."""
        key = self._key(name)
        entry = await self._kv.get(key, timeout=self._timeout)
        return None if entry is None else self._read(key, entry.value)

    async def list(self) -> builtins.list[ItemSpec]:
        """Return all items, sorted by name. Pages of 1,000 are read separately, not as a
        snapshot.
        """
        stored = self._kv.range(self._prefix, timeout=self._timeout)
        return [self._read(key, entry.value) async for key, entry in stored]

    def _key(self, name: str) -> bytes:
        return items.key_of(self._prefix, as_text(name, "name of an item"))

    def _read(self, key: bytes, value: bytes) -> ItemSpec:
        return items.read_item(key.removeprefix(self._prefix), value)

    async def _write(self, by_key: Mapping[bytes, Put | Delete]) -> int:
        """Apply the puts and deletes in batches; return how many of the keys existed before."""
        if declared := await self._declared(by_key):
            raise NotExecuted(items.declared_text(min(declared)), Reason.CONFLICT)
        found = done = 0
        for batch in batched(by_key.values(), items.BATCH_ITEMS, strict=False):
            try:
                result = await self._kv.txn(then=batch, timeout=self._timeout)
            except PartiError as error:
                if done:
                    error.add_note(f"the first {done} of {len(by_key)} items are done")
                raise
            found += sum(action.found for action in result.actions)
            done += len(batch)
        return found

    async def _declared(self, by_key: Mapping[bytes, object]) -> set[bytes]:
        below = next(iter(by_key)) if len(by_key) == 1 else self._prefix
        marks = self._kv.range(items.mark_of(below), timeout=self._timeout)
        return {items.marked_by(mark.key) async for mark in marks} & by_key.keys()
