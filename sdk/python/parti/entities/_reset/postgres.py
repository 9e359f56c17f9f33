"""Empties parti's tables in one schema of PostgreSQL while no worker is connected to them.

A worker of any release keeps a connection, and its statements name its schema. So a connection
counts as a worker's if its latest statement names one of parti's objects there, or if that cannot
be told. This also finds a worker that is frozen. A pooler lends its connections to other programs
in between, so while any others exist, the tables stay locked until each worker must have checked
its database. That check then waits, as does a worker that starts, and is its connection's latest
statement.
"""

import asyncio
import time
from collections.abc import Callable
from typing import Any, Final

import asyncpg

from parti.entities._limits import TIDY_EVERY_S
from parti.entities._reset.contents import COUNTS, EMPTIED, Contents, InUseError
from parti.entities.stores._columns import ID_PREFIX
from parti.entities.stores._postgres_session import WITHOUT_SCHEMA, Session
from parti.entities.stores.postgres import PostgresStore

WATCH_S: Final = 2 * TIDY_EVERY_S
_POLL_S: Final = 0.05  # a worker that is found has waited for the lock at most this long
_STEP_S_MAX: Final = 120.0
_LISTED_MAX: Final = 5
# Autovacuum gives its lock up after a second. The server ends the transaction of a frozen command.
_BEGIN: Final = """BEGIN ISOLATION LEVEL READ COMMITTED; SET LOCAL search_path = {}, pg_temp;
SET LOCAL lock_timeout = '2s'; SET LOCAL idle_in_transaction_session_timeout = '10s'"""
_PLACE: Final = """SELECT to_regclass($1 || '.parti_entity') NOTNULL, current_database(),
    host(inet_server_addr()) || ':' || inet_server_port()"""
_TABLES: Final = f"""SELECT oid::regclass::text FROM pg_class
WHERE relnamespace = $1::text::regnamespace AND (relname = ANY ($2::name[]) OR oid IN (
    SELECT conrelid FROM pg_constraint WHERE contype = 'p' AND starts_with(conname, '{ID_PREFIX}')))
"""  # noqa: S608 - a constant
# The other connections whose role, or one that it can switch to, may read parti's tables. Without
# a state, a statement is hidden from this role.
_OTHERS: Final = """SELECT pid, usename, host(client_addr), query,
    state ISNULL OR state = 'disabled' AS is_hidden
FROM pg_stat_activity WHERE datname = current_database() AND pid <> pg_backend_pid() AND EXISTS (
    SELECT FROM pg_roles WHERE pg_has_role(usesysid, pg_roles.oid, 'MEMBER')
        AND has_table_privilege(pg_roles.oid, $1 || '.parti_entity', 'SELECT'))
ORDER BY pid"""


class _Located(PostgresStore):
    """Finds the primary and the schema as a worker does, but creates nothing."""

    async def session(self) -> Session:
        async with asyncio.timeout(_STEP_S_MAX):
            return await self._open_session()

    async def _prepare(self, session: Session, url: str) -> None:
        await session.open(self._target.search_path, None, first_only=True)
        await self._refuse_former_primary(session, url)


async def reset_schema(url: str, note: Callable[[str], None], *, dry_run: bool) -> Contents:
    """Empty parti's tables in the first schema of the search path, and return what they held."""
    session = await _Located(url).session()
    try:
        if session.is_pooled:
            raise ValueError(
                "the URL leads to a pooler, which hides whether workers are connected: "
                "give the address of PostgreSQL itself"
            )
        async with asyncio.timeout(_STEP_S_MAX):
            contents: Contents = await session.guarded(_reset(session, note, dry_run=dry_run))
    except asyncpg.LockNotAvailableError, asyncpg.DeadlockDetectedError:
        raise InUseError("a transaction, which pg_stat_activity shows, uses the tables") from None
    except asyncpg.InsufficientPrivilegeError as error:
        raise PermissionError(f"{error}: use the role that owns parti's tables") from None
    except asyncpg.FeatureNotSupportedError as error:  # CASCADE would empty the user's table
        raise ValueError(f"{error.detail or error} Drop that foreign key first.") from None
    finally:
        session.connection.terminate()
        await asyncio.sleep(0)  # the socket closes in the next loop iteration
    return contents


async def _place(session: Session) -> str:
    has_tables, database, host = await session.connection.fetchrow(_PLACE, session.schema)
    place = f"schema {session.schema} of database {database} at {host or 'the local socket'}"
    if not has_tables:
        raise LookupError(f"{place} has no tables of entities: name their schema in ?search_path=")
    return place


async def _reset(session: Session, note: Callable[[str], None], *, dry_run: bool) -> Contents:
    connection, place = session.connection, await _place(session)
    await connection.execute(_BEGIN.format(session.schema))
    await _refuse_workers(session)  # before any lock, for which they would wait
    if dry_run:
        return Contents(place, *await connection.fetchrow(COUNTS))
    names = [f"ONLY {name}" for (name,) in await connection.fetch(_TABLES, session.schema, EMPTIED)]
    checked = await connection.fetchval("SELECT to_regclass('parti_database')::text")
    await connection.execute(f"LOCK {', '.join(filter(None, [checked, *names]))}")
    if await _refuse_workers(session):
        note(f"The database has other connections: watching them for {WATCH_S:g} s.")
        deadline = time.monotonic() + WATCH_S
        while await _refuse_workers(session) and time.monotonic() < deadline:  # noqa: ASYNC110
            await asyncio.sleep(_POLL_S)
    contents = Contents(place, *await connection.fetchrow(COUNTS))
    await connection.execute(f"TRUNCATE {', '.join(names)}; COMMIT")
    return contents


async def _refuse_workers(session: Session) -> bool:
    """Raise InUseError if a connection may be a worker's; return whether there are others."""
    await session.connection.execute("SELECT pg_stat_clear_snapshot()")
    others = await session.connection.fetch(_OTHERS, session.schema)
    if used := [x for x in others if _is_of_worker(x["query"] or "", session.schema)]:
        raise InUseError(
            f"a worker uses the database, or its pooler is still connected: {_listed(used)}"
        )
    if hidden := [x for x in others if x["is_hidden"]]:
        raise InUseError(
            f"this role cannot see whether a worker is behind {_listed(hidden)}: end that, or use "
            "a role with pg_read_all_stats while track_activities is on"
        )
    return bool(others)


def _is_of_worker(statement: str, schema: str) -> bool:
    """Return whether a worker of this schema may have sent a statement."""
    return statement in WITHOUT_SCHEMA or any(
        f"{before}{schema}.parti_" in statement for before in " ("
    )


def _listed(connections: list[Any]) -> str:
    shown = [
        f"server process {pid} of role {role}" + (f" from {host}" if host else "")
        for pid, role, host, *_ in connections[:_LISTED_MAX]
    ]
    return ", ".join(shown) + (" and more" if len(connections) > _LISTED_MAX else "")
