"""The definition of a query table, and the steps by which a database creates one."""

import hashlib
import secrets
from collections.abc import Sequence
from typing import Final, NamedTuple, Protocol

from parti.entities.stores._columns import DRAFT_PREFIX, ID_PREFIX, TYPES, Column, Copied
from parti.entities.stores._map_rows import EntryId, MapName, map_of

NAME_BYTES_MAX: Final = 63  # PostgreSQL would silently shorten a longer name
PAGE_ROWS: Final = 250  # turns can wait for one page of a fill


class Table(NamedTuple):
    """A query table. Its triggers and other parts are named by its random `id`."""

    name: str
    kind: str  # of its rows, which for a map is like `~Tenant.entries`
    columns: Sequence[Column]
    id: str
    in_place: bool = False  # it exists, and the fill only corrects its rows

    @property
    def map(self) -> MapName | None:
        """The map whose entries it shows, or None if it shows entities."""
        return map_of(self.kind)

    @property
    def ids(self) -> tuple[str, ...]:
        """The columns that come from a row's key. The first two are the primary key."""
        return _ids(self.kind)

    @property
    def draft(self) -> str:
        """Return the table's name during its fill, which is unique to one command."""
        return draft_prefix(self.name) + self.id.removeprefix(ID_PREFIX)

    @property
    def filled(self) -> str:
        """The name of the table that the fill writes."""
        return self.name if self.in_place else self.draft


class Database(Protocol):
    """Manages the query tables of one database."""

    async def kinds(self) -> list[str]:
        """Return the names of all kinds that have saved state."""
        ...

    async def tables(self) -> list[str]:
        """Return the names of all query tables and drafts."""
        ...

    async def has(self, name: str) -> bool:
        """Return whether any table, view or index has this name."""
        ...

    async def matches(self, table: Table) -> bool:
        """Return whether the existing table has this definition, and all of its columns."""
        ...

    async def guards(self, name: str) -> list[str]:
        """Return descriptions of the unique indexes, constraints and triggers that users added."""
        ...

    async def obstacles(self, table: Table) -> list[str]:
        """Return descriptions of what must be dropped before this table can replace the old one."""
        ...

    async def lost(self, table: Table) -> list[str]:
        """Return descriptions of what the old table has, and this one will not have."""
        ...

    async def indexes(self, name: str) -> list[str]:
        """Return the statements that create the indexes which users have added to a table."""
        ...

    async def begin(self, table: Table, *, replace: bool = False) -> None:
        """Create the empty draft, which every later commit updates.

        With `replace`, no role can read more of it than of the old table. A table that is filled in
        place gets no draft, only today's rules for its values.
        """
        ...

    async def fill(self, table: Table, after: str) -> tuple[str | None, list[Copied]]:
        """Copy the next page. Return its last key, or None at the end, and the copied rows."""
        ...

    async def publish(self, table: Table, *, replace: bool) -> None:
        """Give the draft its name, and with `replace` drop the table of that name, atomically."""
        ...

    async def drop(self, name: str) -> None:
        """Drop a query table or draft."""
        ...

    async def remove_unused(self) -> bool:
        """Remove the triggers of dropped tables; return False if a lock prevented that."""
        ...

    async def aclose(self) -> None:
        """Close the connection."""
        ...


def define(kind: str, name: str, columns: Sequence[str]) -> Table:
    """Return a table with columns such as `owed:number` or `due=at,due:time`; raise ValueError."""
    if name.lower().startswith(("parti_", "sqlite_")):
        raise ValueError(f"the name {name!r} is reserved: choose one with another beginning")
    if ":" in name:
        raise ValueError(f"the table's name comes before its columns, such as {name!r}")
    if "." in name:
        raise ValueError(f"the name {name!r} has a dot: a table is in the schema of the entities")
    parsed, taken = [*map(_column, columns)], {*_ids(kind), "version"}
    for column in parsed:
        if column.name.lower() in taken:
            example = f"other_name={','.join(column.fields)}:{column.type}"
            raise ValueError(f"the table already has a column {column.name!r}: write {example}")
        taken.add(column.name.lower())
    return Table(_checked(name), kind, parsed, ID_PREFIX + secrets.token_hex(8))


def draft_prefix(name: str) -> str:
    """Return how the names of all drafts of a table begin."""
    return f"{DRAFT_PREFIX}{hashlib.sha256(name.encode()).hexdigest()[:16]}_"


def _ids(kind: str) -> tuple[str, ...]:
    return EntryId._fields if map_of(kind) else ("key",)


def _column(text: str) -> Column:
    names, _, wanted = text.partition(":")
    if wanted.strip().lower() not in TYPES:
        text = f"the column {text!r} must be FIELD:TYPE, with one of the types {', '.join(TYPES)}"
        raise ValueError(f"{text}; separate columns with spaces")
    name, _, given = names.partition("=")
    fields = tuple(field.strip() for field in given.split(",")) if given else (name,)
    if given and not all(fields):
        raise ValueError(f"the column {text!r} has an empty field: write NAME=NEW,OLD:TYPE")
    return Column(_checked(name), fields, wanted.strip().lower())


def _checked(name: str) -> str:
    if not name.isprintable() or not 0 < len(name.encode()) <= NAME_BYTES_MAX:
        raise ValueError(
            f"the name {name!r} must be printable and have 1 to {NAME_BYTES_MAX} bytes"
        )
    return name
