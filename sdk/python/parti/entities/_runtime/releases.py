"""Refuses a release that would read saved values as defaults, and records each other release.

An ordinary start reads only the record of releases. Saved entities are searched if the release
both drops and adds names.
"""

import contextlib
from collections.abc import Collection, Iterable, Mapping
from typing import Final

from parti.entities._model.field_names import Place
from parti.entities._model.maps import LAST, rows_kind
from parti.entities._runtime.code import ServedKind
from parti.entities._runtime.common import Common
from parti.entities._runtime.database_errors import DatabaseUnavailableError
from parti.entities._runtime.dropped_values import Search
from parti.entities._runtime.newer_fields import DeclaredFields
from parti.entities._runtime.release_history import (
    Change,
    History,
    KindRecord,
    Name,
    Release,
    digest_of,
)
from parti.entities.stores import QueryTable, StoreRefusedError
from parti.entities.stores._map_rows import map_of, title_of

_START_OVER: Final = "In development, `parti entities reset STORE` deletes all saved entities"


class RenamedError(TypeError):
    """A release would read saved data as defaults, because it has another name for that data."""


class EncodingError(ValueError):
    """A kind has maps, and the database can neither hold nor order all of their keys."""


class Releases:
    """Compares a worker's release with those in its database, and adds it to them."""

    def __init__(
        self, common: Common, kinds: Mapping[str, ServedKind], retired: Collection[str]
    ) -> None:
        if both := kinds.keys() & {*retired}:
            raise ValueError(f"the kind {min(both)} is both served and retired")
        self._common = common
        self._kinds = kinds
        self._places = {name: kind.places() for name, kind in kinds.items()}
        self._own = Release(
            {name: _described(kind, self._places[name]) for name, kind in kinds.items()},
            sorted({*retired}),
            defaults={name: _digests(places) for name, places in self._places.items()},
            computed={name: _computed(places) for name, places in self._places.items()},
        )
        self._is_recorded = False

    async def check(self) -> None:
        """Raise RenamedError, EncodingError or DatabaseUnavailableError."""
        common = self._common
        await self._check_encoding()
        history = History(rows := await common.ask(common.database.releases()))
        common.had_earlier_release = any(x.serial is None for x in history.recorded)
        DeclaredFields(rows).inform_conversions(self._kinds.values())
        saved = await common.ask(common.database.kinds())
        gone, new = history.renamed_kinds(self._own, saved)
        found = [_renamed_kind(gone, new)] if gone and new else []
        for name, kind in sorted(self._kinds.items()):
            found += await self._renamed_fields(history, kind, is_saved=name in saved)
            # A version that has run must stay as it is: a new function could convert data twice.
            if name in saved and (version := history.highest_version(name)):
                found += kind.missing_functions(version)
        if found:
            raise RenamedError(f"{'; '.join(dict.fromkeys(found))}. {_START_OVER}")
        if found := await self._blanked_columns(history):
            raise RenamedError("; ".join(dict.fromkeys(found)))

    async def record(self) -> None:
        """Add the release unless that is done. Call it only for the cluster's own database."""
        if not self._is_recorded:
            common = self._common
            with contextlib.suppress(DatabaseUnavailableError):  # logged, and the caller retries
                history = History(await common.ask(common.database.releases()))
                await common.ask(common.database.add_release(history.row_for(self._own)))
                self._is_recorded = True

    async def _check_encoding(self) -> None:
        """Refuse maps unless the database accepts the last character, which each page sends.

        In PostgreSQL, only UTF8 and SQL_ASCII do, and both order keys by their UTF-8 bytes.
        """
        maps = [(name, one) for name, kind in self._kinds.items() for one in kind.maps]
        if not maps:
            return
        (kind, name), common = min(maps), self._common
        try:
            await common.ask(common.database.keys_between(rows_kind(kind, name), LAST, LAST, 1))
        except DatabaseUnavailableError as error:
            if not isinstance(error.__cause__, StoreRefusedError):
                raise
            raise EncodingError(
                f"the map {kind}.{name} needs a database that holds all of Unicode "
                f"({error.__cause__}): create one with ENCODING 'UTF8', and move the entities "
                "there with pg_dump"
            ) from None

    async def _renamed_fields(
        self, history: History, kind: ServedKind, *, is_saved: bool
    ) -> list[str]:
        places = self._places[kind.name]
        change = history.change(kind.name, self._own.kinds[kind.name], places)
        if not change.dropped:
            return []
        if is_saved and (why := await Search(self._common, kind, places, change).objection()):
            return [_renamed_field(kind.name, change, why)]
        if not change.may_be_rollback:
            self._own.replaced[kind.name] = sorted(change.dropped)
        return []

    async def _blanked_columns(self, history: History) -> list[str]:
        """Return an error for each column of a query table that would lose its last field."""
        kinds = self._own.kinds
        removed = {name: history.removed_fields(name, kind) for name, kind in kinds.items()}
        if not any(removed.values()):
            return []
        found = []
        for table in await self._common.ask(self._common.database.query_tables()):
            kind, place = map_of(table.kind) or (table.kind, "")
            if ("", place) in removed.get(kind, ()):
                found.append(_abandoned_table(table))
            for fields in table.columns:
                gone = [x for x in fields if (place, x) in removed.get(kind, ())]
                if gone and self._places[kind][place].names.isdisjoint(fields):
                    found.append(_blanked_column(table, min(gone)))
        return found


def _blanked_column(table: QueryTable, field: str) -> str:
    title = title_of(table.kind)
    return (
        f"this release drops the field `{field}` of {title}, which the query table "
        f"{table.name} shows: first run `python -m parti.entities table STORE {title} "
        f"{table.name} COLUMNS --replace`, without that column or with the field's new and old "
        f"name, as in COLUMN=NEW,{field}:TYPE"
    )


def _abandoned_table(table: QueryTable) -> str:
    title = title_of(table.kind)
    return (
        f"this release drops the map {title}, which the query table {table.name} shows: first run "
        f"`python -m parti.entities table STORE {title} {table.name} --drop`"
    )


def _renamed_field(kind: str, change: Change, why: str) -> str:
    return (
        f"this release drops the field {_fields(kind, change.dropped)} and adds "
        f"{_fields(kind, change.added)}, so saved values would read as defaults, and {why}: keep "
        "the field, or convert it in a new version, with `upgrade` or with Python's `previous`"
    )


def _renamed_kind(gone: set[str], new: set[str]) -> str:
    return (
        f"this release drops the kind {_listed(gone)}, which has saved entities, and adds "
        f"{_listed(new)}: if that is a rename, keep the saved name, as in name={min(gone)!r}. "
        f"Otherwise erase those entities, serve both kinds for one release, or give "
        f"EntityWorker retired={sorted(gone)}"
    )


def _described(kind: ServedKind, places: Mapping[str, Place]) -> KindRecord:
    # A manifest may list only the defaults of a place, whose names are then not compared.
    named = ((at, x) for at, x in places.items() if x.names or not (x.defaults or x.computed))
    fields = {at: sorted(place.names) for at, place in named}
    return KindRecord(kind.version, fields, kind.upgrades or kind.version == 1)


def _digests(places: Mapping[str, Place]) -> dict[str, dict[str, str]]:
    return {at: {x: digest_of(y) for x, y in one.defaults.items()} for at, one in places.items()}


def _computed(places: Mapping[str, Place]) -> dict[str, list[str]]:
    return {at: sorted(one.computed) for at, one in places.items() if one.computed}


def _fields(kind: str, names: Collection[Name]) -> str:
    """Return a text such as "`credit` of Account.cards". A path replaces the name of a class."""
    at_paths = {name for place, name in names if place and place[0] != "("}
    shown: dict[str, list[str]] = {}
    for place, name in sorted(names):
        if not place.startswith("("):
            shown.setdefault(f"{kind}.{place}" if place else kind, []).append(name)
        elif name not in at_paths:
            shown.setdefault(f"{kind} {place}", []).append(name)
    return ", ".join(f"{_listed(fields)} of {where}" for where, fields in shown.items())


def _listed(names: Iterable[str]) -> str:
    return ", ".join(f"`{name}`" for name in sorted(names))
