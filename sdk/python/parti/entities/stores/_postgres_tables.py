"""Reads the definitions of PostgreSQL's query tables back from their triggers.

A table's trigger has its kind, and the trigger's function has its fields. `_tables/postgres.py`
writes both.
"""

import re
from collections.abc import Iterable
from typing import Any, Final

from parti.entities.stores._columns import DRAFT_PREFIX, ID_PREFIX
from parti.entities.stores._interface import QueryTable

# `{}` stands for an expression with the name of the table of entities.
TABLES_QUERY: Final = f"""
SELECT relname, pg_get_triggerdef(t.oid), prosrc FROM pg_trigger t
JOIN pg_proc p ON p.oid = tgfoid
JOIN pg_constraint ON (conname, connamespace) = (tgname, pronamespace)
JOIN pg_class c ON c.oid = conrelid
WHERE tgrelid = ({{}})::regclass AND starts_with(tgname, '{ID_PREFIX}')
AND NOT starts_with(relname, '{DRAFT_PREFIX}')
"""  # noqa: S608 - a constant
_KIND: Final = re.compile(r"""WHEN \(\(new\."?kind"? = '((?:[^']|'')*)'::""")
_LITERAL: Final = re.compile(r"E'((?:[^']|'')*)'")
_FIELDS: Final = re.compile(rf"new\.data, ARRAY\[((?:{_LITERAL.pattern}(?:, )?)+)\]")
_ALTERNATIVES: Final = re.compile(r"\(coalesce\(f\[(\d+)\](?:, f\[(\d+)\])+\)\)")


def tables_in(rows: Iterable[Any]) -> list[QueryTable]:
    """Return the tables that the rows of `TABLES_QUERY` describe, in the order of their names."""
    tables = []
    for name, trigger, function in rows:
        kind, array = _KIND.search(trigger), _FIELDS.search(function)
        if kind is None or array is None:
            raise ValueError(f"the trigger of the query table {name} was changed: replace it")
        literals = _LITERAL.findall(array[1])
        columns: list[tuple[str, ...]] = [
            (x.replace("''", "'").replace("\\\\", "\\"),) for x in literals
        ]
        for first, last in reversed(_ALTERNATIVES.findall(function)):
            span = slice(int(first) - 1, int(last))
            columns[span] = [tuple(field for (field,) in columns[span])]
        tables.append(QueryTable(name, kind[1].replace("''", "'"), columns))
    return sorted(tables)
