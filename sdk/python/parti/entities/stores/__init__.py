"""The `Store` interface for entity databases, and the built-in stores.

`SqliteStore` and `MemoryStore` are in `.sqlite`, `PostgresStore` is in `.postgres`. Neither module
is imported before it is used.

A `Store` is the driver through which a worker reads and writes its database, and has nothing to do
with the key-value store. To use another database, or to encrypt what is saved, implement `Store` or
wrap a built-in one, and pass the object as the `store` of `EntityWorker`. It must save the kinds,
versions and data that it is given without interpreting them, and honor every field of a `Write`.
A worker refuses a store that lacks a method. `keys` lets your own tools list entities page by page.

Users' data is in the `states`, `due`, `receipts` and `calls` of a `Write`. A store that encrypts
them decrypts them in `load`, `due`, `pending`, `spans`, `receipt_rows` and `kept`.

The rules for fences are easy to get wrong, so run the tests that the built-in stores pass. Subclass
`parti.entities.stores.testing.StoreContract`, and give it a fixture `store` with an empty database.
"""

from parti.entities.stores._interface import (
    Due,
    DueId,
    EntityFilter,
    EntityId,
    Fence,
    Page,
    QueryTable,
    ReceiptPage,
    ReceiptRows,
    RowId,
    Saved,
    Span,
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
    "Page",
    "QueryTable",
    "ReceiptPage",
    "ReceiptRows",
    "RowId",
    "Saved",
    "Span",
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
