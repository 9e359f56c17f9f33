"""Reads the kinds and keys of the rows that hold the entries of maps.

`_model/maps.py` writes them, and `_tables/postgres_entries.py` has the same rules in SQL.
"""

from typing import Final, NamedTuple

LENGTH_CHARS: Final = 3  # the hexadecimal length of the entity's key, which begins a row's key
GENERATION_CHARS: Final = 16


class MapName(NamedTuple):
    """A map of a kind."""

    kind: str
    name: str

    def __str__(self) -> str:
        return f"{self.kind}.{self.name}"


class EntryId(NamedTuple):
    """The parts of a row's key. A map gets a new generation after it was cleared."""

    key: str
    entry: str
    generation: str


def map_of(rows_kind: str) -> MapName | None:
    """Return the map whose entries are the rows of a kind, or None for any other kind."""
    kind, _, name = rows_kind.rpartition(".")
    return MapName(kind[1:], name) if kind.startswith("~") else None


def title_of(rows_kind: str) -> str:
    """Return the name by which users know a kind of rows: `Tenant` or `Tenant.entries`."""
    return str(map_of(rows_kind) or rows_kind)


def entry_id(row_key: str) -> EntryId:
    """Split the key of a map's row."""
    start = LENGTH_CHARS + int(row_key[:LENGTH_CHARS], 16)
    end = start + GENERATION_CHARS
    return EntryId(row_key[LENGTH_CHARS:start], row_key[end:], row_key[start:end])
