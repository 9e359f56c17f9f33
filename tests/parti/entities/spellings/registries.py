"""Generates entities that keep rows under typed keys, behind spellings that 0.8 took for `Any`."""

from __future__ import annotations

import random

HEAD = """
import enum
from collections import OrderedDict
from dataclasses import dataclass
from datetime import UTC, date, datetime
from decimal import Decimal
from typing import Any, Generic, TypeVar
from uuid import UUID
import attrs, msgspec, pydantic, parti
from typing_extensions import TypeAliasType, TypedDict
K, V = TypeVar("K"), TypeVar("V")
Same = TypeAliasType("Same", K, type_params=(K,))
Size = enum.Enum("Size", {f"S{n}": f"s{n}" for n in range(20)})
Level = enum.IntEnum("Level", {f"L{n}": n for n in range(20)})
@dataclass
class Box(Generic[K, V]):
    rows: dict[K, V]
class Page(pydantic.BaseModel, Generic[K, V]):
    rows: dict[K, V]
class Part(TypedDict, Generic[K, V]):
    rows: dict[K, V]
class Expired(Exception): ...
TODAY = 0
def check(row, error):
    if row.day < TODAY:
        raise error(row.day)
    return row
"""
# Annotation, the key with the number `n`, and how a caller writes that in JSON.
KEYS = [
    ("UUID", "UUID(int=n)", "str(UUID(int=n))"),
    ("UUID", "UUID(int=n + 0xAB00)", "str(UUID(int=n + 0xAB00)).upper()"),
    ("date", "date(2027, 3, n + 1)", "f'2027-03-{n + 1:02}'"),
    ("datetime", "datetime(2027, 3, 1, n, tzinfo=UTC)", "f'2027-03-01T{n:02}:00:00.000Z'"),
    ("Decimal", "Decimal(f'{n}.10')", "f'{n}.10'"),
    ("Decimal", "Decimal(f'{n}.1')", "float(f'{n}.1')"),
    ("Size", "Size(f's{n}')", "f's{n}'"),
    ("Level", "Level(n)", "n"),
    ("bytes", "bytes([n, 1])", "msgspec.to_builtins(bytes([n, 1]))"),
    ("int", "n", "n"),
    ("str", "str(n)", "str(n)"),
]
_DATACLASS = "@dataclass\nclass Row:\n    day: int\n    "
_MODEL = "class Row(pydantic.BaseModel):\n    day: int\n    "
_ATTRS = "@attrs.define\nclass Row:\n    day: int\n    "
_VALIDATOR = "@pydantic.model_validator(mode='after')\n    def valid(self): return "
ROWS = [
    _DATACLASS,
    _DATACLASS + "note: str = 'none'",
    _DATACLASS + "def __post_init__(self): check(self, ValueError)",
    _DATACLASS + "def __post_init__(self): check(self, Expired)",
    _DATACLASS + "def __post_init__(self): assert self.day >= TODAY",
    _DATACLASS + "supplier: 'NotImported | None' = None",
    _MODEL + "note: str | None = None\n    tags: list[str] = []",
    _MODEL + _VALIDATOR + "check(self, ValueError)",
    _MODEL + _VALIDATOR + "check(self, Expired)",
    _ATTRS + "def __attrs_post_init__(self): check(self, Expired)",
    _ATTRS + "supplier: 'NotImported | None' = None",
    "class Row(msgspec.Struct):\n    day: int\n    note: str = 'none'",
    "class Row(TypedDict):\n    day: int",
]
# The field's annotation, its default, and the path to its rows.
FIELDS = [
    ("dict[K, V]", "{}", ""),
    ("OrderedDict[K, V]", "OrderedDict()", ""),
    ("dict[str, dict[K, V]] | None", "{'a': {}}", "['a']"),
    ("list[tuple[int, dict[K, V]]]", "[(1, {})]", "[0][1]"),
    ("Box[K, V]", "Box({})", ".rows"),
    ("Page[K, V]", "Page(rows={})", ".rows"),
    ("Part[K, V]", "{'rows': {}}", "['rows']"),
]
ENTITY = """
Rows = TypeAliasType("Rows", {field}, type_params=(K, V))
Index = TypeAliasType("Index", tuple[set[K], list[tuple[K, V]]], type_params=(K, V))
class Base(parti.Entity, Generic[K, V]):
    field: {rows} = {default}
    index: {index} = (set(), [])
    history: parti.Log[{index}]
    async def put(self, key: {K}, row: {V}) -> int:
        self.field{path}[key] = row = {stored}
        self.index[0].add(key)
        self.index[1].append((key, row))
        self.history.append(({{key}}, [(key, row)]))
        return len(self.field{path})
    async def remove(self, keys: list[{K}]) -> int:
        for key in keys:
            del self.field{path}[key]
            self.index[0].remove(key)
        return len(self.field{path})
    async def put_untyped(self, event: dict[str, Any], row: {V}) -> int:
        return await self.put(event["id"], row)
    @parti.shared
    async def get_untyped(self, event: dict[str, Any]) -> {V} | None:
        return self.field{path}.get(event["id"])
    @parti.shared
    async def get(self, key: {K}) -> {V} | None:
        return self.field{path}.get(key)
    @parti.shared
    async def knows(self, key: {K}) -> list[bool]:
        is_logged = any(key in x[0] for x in await self.history.read(0))
        return [key in self.index[0], key in dict(self.index[1]), is_logged]
class Registry(Base[{key}, Row]): ...
def key(n): return {typed}
def json_key(n): return {text}
"""


def source(seed: int) -> str:
    """Return a program. The tables' lengths are coprime, so 1,001 seeds give each combination."""
    choose = random.Random(seed).choice
    (key, typed, text), row, (field, default, path) = (
        table[seed % len(table)] for table in (KEYS, ROWS, FIELDS)
    )
    if field.startswith("Page") and ("attrs" in row or "Struct" in row):
        field, default, path = FIELDS[0]  # pydantic refuses such rows as a model's argument
    by_base = {"K": "K", "V": "V", "rows": field, "index": "tuple[set[K], list[tuple[K, V]]]"}
    by_alias = {"K": f"Same[{key}]", "V": "Same[Row]"}
    by_alias |= {"rows": f"Rows[{key}, Row]", "index": f"Index[{key}, Row]"}
    parts = choose([by_base, by_alias]) | {"key": key, "typed": typed, "text": text}
    stored = choose(["row", "Row(**row) if type(row) is dict else row"])
    return (
        HEAD + row + ENTITY.format(field=field, default=default, path=path, stored=stored, **parts)
    )
