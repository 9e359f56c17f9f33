"""Creates a store from a URL."""

from __future__ import annotations

import os

from parti.entities.stores._interface import Store
from parti_common.text.user_input import bare


def store_at(url: str | os.PathLike[str]) -> Store:
    """Return the store for `postgresql://...`, `sqlite:///file.db` or the `Path` of such a file."""
    text = bare(url) if isinstance(url, str) else f"sqlite:///{os.fspath(url)}"
    scheme, _, rest = text.partition("://")
    # Drop the driver name from SQLAlchemy's schemes, such as `postgresql+asyncpg`.
    database = scheme.lower().partition("+")[0]
    if database in {"postgresql", "postgres"}:
        from parti.entities.stores.postgres import PostgresStore  # noqa: PLC0415 - an extra

        return PostgresStore(f"postgresql://{rest}")
    if database == "sqlite":
        from parti.entities.stores.sqlite import SqliteStore  # noqa: PLC0415 - sqlite3 is optional

        # Reject URL options, which would otherwise become part of the file name.
        if isinstance(url, str) and "?" in rest:
            raise ValueError("the URL of SQLite takes no options: remove ? and what follows")
        return SqliteStore(rest.removeprefix("/"))
    # The URL may contain a password, so the error does not quote it.
    raise ValueError("the store's URL must begin with postgresql:// or sqlite:///")
