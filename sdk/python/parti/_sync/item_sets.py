"""A set of items for programs without asyncio: the same calls, blocking."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any, TypeVar

from parti._kv.item_sets import ItemSet
from parti._sync.loop_thread import LoopThread
from parti_common.formats.items import ItemSpec

T = TypeVar("T")


class SyncItemSet:
    """Get it as `client.items("tenants")`. See `ItemSet` for the meaning of everything."""

    def __init__(self, loop: LoopThread, items: ItemSet) -> None:
        self.name = items.name
        self._loop = loop
        self._items = items

    def add(self, name: str, *, weight: int = 1, data: Any = None) -> bool:
        """Add an item, or replace its weight and data; tell whether it is new."""
        return self._loop.call(self._items.add(name, weight=weight, data=data))

    def add_many(self, added: Iterable[str | ItemSpec]) -> int:
        """Add names or `ItemSpec`s; return how many are new."""
        return self._loop.call(self._items.add_many(_read_here(added)))

    def remove(self, name: str) -> bool:
        """Remove an item; tell whether it was there."""
        return self._loop.call(self._items.remove(name))

    def remove_many(self, names: Iterable[str]) -> int:
        """Remove items; return how many were there."""
        return self._loop.call(self._items.remove_many(_read_here(names)))

    def get(self, name: str) -> ItemSpec | None:
        """Read an item; None if there is none of this name."""
        return self._loop.call(self._items.get(name))

    def list(self) -> list[ItemSpec]:
        """Read all items in the order of their names."""
        return self._loop.call(self._items.list())


def _read_here(values: Iterable[T]) -> Iterable[T]:
    """A generator or a query belongs to the caller's thread; `ItemSet` refuses what is no list."""
    readable = not isinstance(values, str | tuple | Mapping) and isinstance(values, Iterable)
    return list(values) if readable else values
