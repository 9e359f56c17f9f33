"""Where entities are saved: the interface `Store`, and the stores that come with parti.

`SqliteStore` and `MemoryStore` are in `.sqlite`, `PostgresStore` is in `.postgres`. Neither module
is imported before it is used.
"""

from parti.entities.stores._interface import (
    Due,
    DueId,
    EntityId,
    Fence,
    Page,
    Saved,
    Store,
    StoreRefusedError,
    Taken,
    Window,
    Write,
)
from parti.entities.stores._urls import store_at

__all__ = [
    "Due",
    "DueId",
    "EntityId",
    "Fence",
    "Page",
    "Saved",
    "Store",
    "StoreRefusedError",
    "Taken",
    "Window",
    "Write",
    "store_at",
]
