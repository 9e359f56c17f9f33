"""Loads the state of an entity on its first call."""

import asyncio
from collections.abc import Collection

from parti._serving.handler import GiveBack
from parti.entities import _limits as limits
from parti.entities._runtime.batcher import Batcher
from parti.entities._runtime.code import NewerStateError, ServedKind
from parti.entities._runtime.common import Common, logger
from parti.entities._runtime.database_errors import DatabaseUnavailableError
from parti.entities._runtime.logs import Row, check_logs, move_items
from parti.entities._runtime.maps import remember
from parti.entities._runtime.python import instances
from parti.entities._runtime.python.tasks import track_tasks
from parti.entities._runtime.records import Effect, LoadedEntity
from parti.entities.stores._interface import revision_to_check


class Loader:
    """Reads the rows of entities in batches, and puts their states into memory."""

    def __init__(self, common: Common) -> None:
        self._common = common
        self._loads = Batcher(common, common.database.load)

    async def load(self, loaded: LoadedEntity, kind: ServedKind) -> Effect | None:
        """Read the state of an entity that has none in memory.

        If that moves items to a log or map, return the effect, which must be saved at once.
        """
        try:
            saved = (await self._loads.ask(loaded.id)).get(loaded.id)
        except DatabaseUnavailableError as error:
            error.raise_if_refused()
            raise GiveBack(str(error), after=limits.GIVE_BACK_S) from None
        if loaded.state:
            return None  # Another call loaded the state first, and turns may have changed it since.
        loaded.revision = revision_to_check(saved)
        track_tasks()
        return self.install(loaded, kind, Row.of(saved))

    def install(self, loaded: LoadedEntity, kind: ServedKind, row: Row) -> Effect | None:
        """Replace what an entity has in memory by a row, or raise and change nothing.

        Returns an effect as `load` does.
        """
        if row.state is not None and row.state.version > kind.version:
            text = f"this {kind.name} was saved as version {row.state.version}"
            raise NewerStateError(f"{text}, and its owner still runs version {kind.version}")
        check_logs(kind, row.logs)
        row, conversion, changes = move_items(loaded, kind, row)
        state, unknown = (
            (kind.initial(), b"") if row.state is None else kind.restored(*row.state, loaded.id[1])
        )
        instances.discard(loaded)
        loaded.state, loaded.unknown, loaded.is_new = state, unknown, row.state is None
        loaded.has_raw_keys = loaded.has_raw_keys or None
        loaded.in_database = row.state == (kind.version, kind.saved_form(state))
        loaded.saved, loaded.logs = row if kind.logs or kind.maps or row.logs else Row(None)
        if conversion is not None:
            for change in changes:
                remember(self._common, conversion, change)
        return conversion


async def warn_of_unserved_kinds(common: Common, served: Collection[str]) -> None:
    """Log each kind with saved state that no class serves, as after a class was renamed."""
    try:
        async with asyncio.timeout(limits.DATABASE_CALL_S_MAX):
            saved = await common.database.kinds()
    except Exception as error:  # noqa: BLE001 - the worker can serve without this check
        logger.warning("cannot check the database for kinds that no class serves: %r", error)
        return
    for name in (name for name in saved if name not in served and not name.startswith("~")):
        logger.warning(
            "the database has entities of kind %r, which this worker does not serve; "
            "if the class was renamed, declare it with name=%r to keep their state; "
            "if it was removed, `parti entities` can still list and erase them",
            name,
            name,
        )
