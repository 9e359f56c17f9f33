"""Reads the stored reminders and tells of one entity, in the order of their names."""

import contextlib
from typing import Final

import msgspec

from parti._serving.handler import GiveBack
from parti.entities import _limits as limits
from parti.entities._model.wire import PLANS
from parti.entities._runtime.common import Common
from parti.entities._runtime.database_errors import DatabaseUnavailableError
from parti.entities._runtime.records import LoadedEntity, due_row, until_saved
from parti.entities.stores import Due, EntityFilter, FilteredWindow

FIRST_READ_ROWS: Final = 4
_ALL_ROWS: Final = 1 << 30
_ALL_TIME_MS: Final = 1 << 62


async def stored_reminder(common: Common, loaded: LoadedEntity, name: str) -> Due | None:
    """Return an entity's reminder as it is once its earlier turns are saved, or raise GiveBack."""
    await until_saved(loaded)
    after = name[:-1]
    while rows := await rows_after(common, loaded, after, FIRST_READ_ROWS):
        if rows[-1].name >= name:
            return next((row for row in rows if row.name == name), None)
        after = rows[-1].name
    return None


async def rows_after(common: Common, loaded: LoadedEntity, after: str, limit: int) -> list[Due]:
    """Return an entity's next stored rows by name. Without `pending`, it returns all of them."""
    try:
        rows = await common.ask(_query(common, loaded, after, limit))
    except DatabaseUnavailableError as error:
        raise GiveBack(str(error), after=limits.GIVE_BACK_S) from None
    return sorted(row for row in rows if row[:2] == loaded.id and row.name > after)


async def _query(common: Common, loaded: LoadedEntity, after: str, limit: int) -> list[Due]:
    if common.optional.has("pending"):
        rows = await common.optional.pending(loaded.id[0], after=(loaded.id[1], after), limit=limit)
        # A store that encrypts the rows of a built-in one may inherit `pending` unchanged.
        with contextlib.suppress(ValueError, msgspec.DecodeError):
            for row in rows if common.kept_calls is None else ():
                PLANS.unpack(row.call)
            return rows
    bucket = due_row((*loaded.id, ""), 0, b"", loaded.held.buckets).bucket
    window = FilteredWindow(bucket, *loaded.held.fence[:2], 0, _ALL_ROWS)
    window.filter = EntityFilter(only=loaded.id)
    (page,) = await common.database.due([window], _ALL_TIME_MS)
    return page.rows
