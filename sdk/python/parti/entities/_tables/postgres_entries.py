"""The SQL by which a query table in PostgreSQL reads the rows of a map.

Until a cleared map's rows are deleted, one entry can have rows of several generations. The table
takes only those of the generation that the entity's row names, and a deletion removes only its own.
"""

# ruff: noqa: S608 - every name and text is quoted

import msgspec

from parti.entities.stores._map_rows import GENERATION_CHARS, LENGTH_CHARS


def parts_of_key(row: str) -> dict[str, str]:
    """Return the expressions for the columns that come from the key of a row."""
    length = f"('x' || left({row}.key, {LENGTH_CHARS}))::bit({4 * LENGTH_CHARS})::int"
    start = LENGTH_CHARS + 1
    return {
        "key": f"substr({row}.key, {start}, {length})",
        "entry": f"substr({row}.key, {start + GENERATION_CHARS} + {length})",
        "generation": f"substr({row}.key, {start} + {length}, {GENERATION_CHARS})",
    }


def value_of_new(schema: str, name: str) -> str:
    """Return the expression for the value in the row `new` of the map `name`, as a state."""
    json_at, packed_at = len(msgspec.json.encode(name)) + 3, len(msgspec.msgpack.encode(name)) + 2
    return f"{schema}.parti_entry({json_at}, {packed_at}, new.data)"


def is_current(schema: str, kind: str, row: str) -> str:
    """Return the condition that the entity of a table's row has that row's random generation."""
    return f"""(SELECT position(convert_to({row}.generation, 'UTF8') IN e.data) > 0
        FROM {schema}.parti_entity e WHERE e.kind = {kind} AND e.key = {row}.key)"""
