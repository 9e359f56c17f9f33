"""The store that a URL names."""

from __future__ import annotations

import os

from parti.entities.stores._interface import Store
from parti_common.text.user_input import bare


def store_at(url: str | os.PathLike[str]) -> Store:
    """Return the store for `postgresql://...`, `sqlite:///file.db` or the `Path` of such a file."""
    text = bare(url) if isinstance(url, str) else f"sqlite:///{os.fspath(url)}"
    scheme, _, rest = text.partition("://")
    database = scheme.lower().partition("+")[0]  # SQLAlchemy's URLs name a driver
    if database in {"postgresql", "postgres"}:
        from parti.entities.stores.postgres import PostgresStore  # noqa: PLC0415 - an extra

        return PostgresStore(f"postgresql://{rest}")
    if database == "sqlite":
        from parti.entities.stores.sqlite import SqliteStore  # noqa: PLC0415 - not in every Python

        if isinstance(url, str) and "?" in rest:  # it would name another, empty database
            raise ValueError("the URL of SQLite takes no options: leave out ? and what follows")
        return SqliteStore(rest.removeprefix("/"))
    # The text may hold a password, so it is not repeated.
    raise ValueError("the store's URL must begin with postgresql:// or sqlite:///")
