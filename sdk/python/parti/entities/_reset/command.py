"""Chooses the database for a reset."""

from collections.abc import Callable

from parti.entities._reset.contents import Contents
from parti.entities.stores import store_at
from parti.entities.stores._urls import split_url


async def reset(url: str, note: Callable[[str], None], *, dry_run: bool = False) -> Contents:
    """Empty the database at a URL in one transaction, and return what it held.

    Raises InUseError while a worker may use it. A `dry_run` only counts.
    """
    store_at(url)  # rejects what a worker rejects
    database, rest = split_url(url.strip())
    if database == "sqlite":
        from parti.entities._reset.sqlite import reset_file  # noqa: PLC0415 - optional

        return reset_file(rest.removeprefix("/"), dry_run=dry_run)
    from parti.entities._reset.postgres import reset_schema  # noqa: PLC0415 - an extra

    return await reset_schema(f"postgresql://{rest}", note, dry_run=dry_run)
