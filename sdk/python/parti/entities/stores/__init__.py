"""The `Store` interface for entity databases, and the built-in stores.

`SqliteStore` and `MemoryStore` are in `.sqlite`, `PostgresStore` is in `.postgres`. Neither module
is imported before it is used.
"""

from parti.entities.stores._interface import (
    Due,
    DueId,
    EntityFilter,
    EntityId,
    Fence,
    FilteredWindow,
    OptionalMethods,
    Page,
    Saved,
    Store,
    StoreRefusedError,
    Taken,
    Window,
    Write,
    revision_of,
    verbatim,
)
from parti.entities.stores._urls import store_at, store_from_file

__all__ = [
    "Due",
    "DueId",
    "EntityFilter",
    "EntityId",
    "Fence",
    "FilteredWindow",
    "OptionalMethods",
    "Page",
    "Saved",
    "Store",
    "StoreRefusedError",
    "Taken",
    "Window",
    "Write",
    "revision_of",
    "store_at",
    "store_from_file",
    "verbatim",
]
