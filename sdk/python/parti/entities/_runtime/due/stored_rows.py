"""Reads the stored reminders and tells of one entity, in the order of their names."""

from typing import Final

from parti._serving.handler import GiveBack
from parti.entities import _limits as limits
from parti.entities._runtime.common import Common
from parti.entities._runtime.database_errors import DatabaseUnavailableError
from parti.entities._runtime.records import LoadedEntity, until_saved
from parti.entities.stores import Due

FIRST_READ_ROWS: Final = 4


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
    """Return an entity's next stored rows by name."""
    kind, key = loaded.id
    try:
        rows = await common.ask(common.database.pending(kind, after=(key, after), limit=limit))
    except DatabaseUnavailableError as error:
        raise GiveBack(str(error), after=limits.GIVE_BACK_S) from None
    return [row for row in rows if row.key == key]
