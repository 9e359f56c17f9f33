"""Creates, replaces and drops query tables, on either database."""

import asyncio
import contextlib
import time
from collections import Counter
from collections.abc import Callable
from typing import Final

from parti.entities._model.maps import rows_kind
from parti.entities._runtime.release_history import History
from parti.entities._tables.definition import Database, Table, draft_prefix
from parti.entities.stores._columns import Status
from parti.entities.stores._scan import check_kind, described_versions
from parti.entities.stores._urls import split_url, store_at

PROGRESS_EVERY_S: Final = 5.0
_LOOKUP_S_MAX: Final = 60.0

Note = Callable[[str], None]  # receives progress and warnings


async def kind_of_rows(url: str, given: str) -> str:
    """Return the kind of the rows that `KIND` or `KIND.MAP` names; raise ValueError.

    The name of a kind may have dots, so only the database can tell the two forms apart.
    """
    kind, _, name = given.rpartition(".")
    if not kind:
        return given
    store = store_at(url)
    try:
        async with asyncio.timeout(_LOOKUP_S_MAX):
            known, history = {*await store.kinds()}, History(await store.releases())
    finally:
        await store.close()
    known.update(x for release in history.recorded for x in release.kinds)
    if given in known:
        return given
    if kind in known:
        return rows_kind(kind, name)
    others = ", ".join(sorted(x for x in known if not x.startswith("~")))
    raise ValueError(
        f"the database knows neither a kind {kind!r} with a map nor a kind {given!r}"
        f"{others and f', only {others}'}: correct the name, or first start a worker that has it"
    )


async def create_table(
    url: str, table: Table, note: Note, *, replace: bool = False
) -> list[Counter[Status]]:
    """Create and fill a table while workers run; return the statuses of each column's values.

    An unchanged table is filled again in place, unless `replace` asks for a new one and that would
    drop no guard.
    """
    async with contextlib.aclosing(await _open(url, note)) as database:
        check_kind(table.kind, await database.kinds(), note)
        exists = await _exists(database, table.name)
        is_same = exists and await database.matches(table)
        if is_same and (not replace or await database.guards(table.name)):
            note(f"The definition of {table.name} is unchanged, so only its rows are refreshed.")
            await _drop_drafts(database, table.name, note)
            await database.begin(table := table._replace(in_place=True))
            counts, versions = await _fill(database, table, note)
        elif exists and not replace:
            text = f"the query table {table.name!r} exists with another definition: add --replace"
            raise ValueError(text)
        else:
            counts, versions = await _build(database, table, note, replace=exists)
        await _remove_unused(database, note)
        if len(versions) > 1:
            text = f"the table mixes {described_versions(versions)}, whose fields may differ"
            kind = table.map.kind if table.map else table.kind
            note(f"Warning: {text}. Run `parti entities convert {kind}` to get one version.")
        return counts


async def drop_table(url: str, name: str, note: Note) -> bool:
    """Drop a query table with its drafts and triggers; return whether there was one."""
    async with contextlib.aclosing(await _open(url, note)) as database:
        had_drafts = await _drop_drafts(database, name, note)
        if exists := await _exists(database, name):
            await database.drop(name)
        await _remove_unused(database, note)
        return exists or had_drafts


async def _build(
    database: Database, table: Table, note: Note, *, replace: bool
) -> tuple[list[Counter[Status]], Counter[int]]:
    """Fill a draft, and give it the table's name."""
    reported = set[str]()
    if replace:
        await _check_replacement(database, table, reported, note)
    await _drop_drafts(database, table.name, note)
    await database.begin(table, replace=replace)
    try:
        filled = await _fill(database, table, note)
        if replace:  # something may have been attached during the fill
            await _check_replacement(database, table, reported, note)
        await database.publish(table, replace=replace)
    except BaseException:
        note("The unfinished table slows turns down. Run the command again, or with --drop.")
        raise
    return filled


async def _open(url: str, note: Note) -> Database:
    store = store_at(url)
    if split_url(url.strip())[0] == "sqlite":
        from parti.entities._tables.sqlite import SqliteTables  # noqa: PLC0415 - optional

        return await SqliteTables.open(store)
    from parti.entities._tables.postgres import PostgresTables  # noqa: PLC0415 - an extra

    return await PostgresTables.open(store, note)


async def _exists(database: Database, name: str) -> bool:
    """Return whether a query table exists; raise ValueError if something else has its name."""
    exists = name in await database.tables()
    if not exists and await database.has(name):
        raise ValueError(f"{name!r} exists and is not a query table, so it is left alone")
    return exists


async def _check_replacement(
    database: Database, table: Table, reported: set[str], note: Note
) -> None:
    """Raise ValueError if a table cannot be replaced; report what else the replacement drops."""
    if obstacles := await database.obstacles(table):
        raise ValueError(f"cannot replace {table.name!r}: first drop {'; '.join(obstacles)}")
    if guards := await database.guards(table.name):
        raise ValueError(
            f"cannot replace {table.name!r}, because turns would no longer be checked by "
            f"{'; '.join(guards)}: create a table with another name and add them there, or drop "
            "them first"
        )
    for title, lines in (
        (f"The new {table.name} will not have:", [f"  {x}" for x in await database.lost(table)]),
        (
            "To create its indexes again, run this afterwards:",
            [f"{statement};" for statement in await database.indexes(table.name)],
        ),
    ):
        if new := [line for line in lines if line not in reported]:
            reported.update(new)
            for line in (title, *new):
                note(line)


async def _drop_drafts(database: Database, name: str, note: Note) -> bool:
    drafts = [one for one in await database.tables() if one.startswith(draft_prefix(name))]
    for draft in drafts:
        note(f"Removing the unfinished table {draft} of an earlier command.")
        await database.drop(draft)
    return bool(drafts)


async def _fill(
    database: Database, table: Table, note: Note
) -> tuple[list[Counter[Status]], Counter[int]]:
    """Copy all rows; count the statuses of each column, and the versions."""
    counts, versions = [Counter[Status]() for _ in table.columns], Counter[int]()
    after: str | None = ""
    noted_s = time.monotonic()
    while after is not None:
        after, rows = await database.fill(table, after)
        versions.update(version for version, _ in rows)
        for number, count in enumerate(counts):
            count.update(statuses[number] for _, statuses in rows)
        if time.monotonic() - noted_s >= PROGRESS_EVERY_S:
            noted_s = time.monotonic()
            note(f"{counts[0].total():,} {'entries' if table.map else 'entities'} copied")
    return counts, versions


async def _remove_unused(database: Database, note: Note) -> None:
    if not await database.remove_unused():
        note("Idle triggers of a dropped table remain for now. The next command removes them.")
