"""Reads the stored reminders and tells of entities by name. Concurrent reads share a query."""

import sys
from collections.abc import AsyncGenerator, Iterator, Sequence
from contextlib import contextmanager
from itertools import batched

from parti._serving.handler import GiveBack
from parti.entities import _limits as limits
from parti.entities._runtime.common import Common
from parti.entities._runtime.database_errors import DatabaseUnavailableError
from parti.entities._runtime.records import LoadedEntity, until_saved
from parti.entities.stores import Due, DueId, Span
from parti.entities.stores._tell_sequences import sequence_of


def name_after(name: str) -> str:
    """Return the lowest possible name above this one. No name contains NUL."""
    return name + "\x01"


def behind(tell: Due, rows_max: int, bytes_max: int = 0) -> Span:
    """Return the query for the later tells of a tell's sequence."""
    last = sequence_of(tell.name) + "~"
    return Span(tell.kind, tell.key, name_after(tell.name), last, rows_max, bytes_max)


async def read_spans(common: Common, spans: Sequence[Span]) -> list[list[Due]]:
    """Return the rows of each span; raise DatabaseUnavailableError."""
    found: list[list[Due]] = []
    for some in batched(spans, limits.BATCH_ITEMS_MAX, strict=False):
        rows = await common.spans.ask(some)
        found += [rows[span] for span in some]
    return found


async def first_rows(common: Common, spans: Sequence[Span]) -> AsyncGenerator[Due]:
    """Yield the first row of each span that has one, with its call, a few megabytes at a time."""
    for some in batched(spans, limits.BATCH_ITEMS_MAX, strict=False):
        wanted = [span._replace(rows_max=1, bytes_max=sys.maxsize) for span in some]
        while wanted:
            found = dict(zip(wanted, await read_spans(common, wanted), strict=True))
            wanted = [span for span, rows in found.items() if rows and not rows[0].call]
            for rows in found.values():
                if rows and rows[0].call:
                    yield rows[0]


def only(name: DueId) -> Span:
    """Return the query for one row."""
    return Span(*name, name[2], 1, sys.maxsize)


async def whole_row(common: Common, name: DueId) -> Due | None:
    """Return a stored row with its call, or raise GiveBack."""
    with giving_back():
        rows = [row async for row in first_rows(common, [only(name)])]
    return rows[0] if rows else None


async def stored_reminder(common: Common, loaded: LoadedEntity, name: str) -> Due | None:
    """Return an entity's row as it is once its earlier turns are saved, or raise GiveBack."""
    await until_saved(loaded)
    return await whole_row(common, (*loaded.id, name))


@contextmanager
def giving_back() -> Iterator[None]:
    """Turn a failure of the database into GiveBack, or StoreRefusedError if no retry can help."""
    try:
        yield
    except DatabaseUnavailableError as error:
        error.raise_if_refused()
        raise GiveBack(str(error), after=limits.GIVE_BACK_S) from None
