"""Every value passes through every type of column. No commit fails, and both databases agree."""

from __future__ import annotations

import json
import math
import random
import struct
import sys
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal

import msgspec
import pytest

import parti
from parti.entities._model.values.plain import pack, to_json
from parti.entities.stores import store_at
from parti.entities.testing import Sandbox
from tests.parti.entities.databases import on_both
from tests.parti.entities.sample_values import BERLIN, DIGITS, VALUES
from tests.parti.entities.table_helpers import command, save
from tests.parti.entities.tapped import execute, select

TYPES = ("text", "number", "time", "date", "bool")
COLUMNS = [f"{name}=value:{name}" for name in TYPES]
YEAR_1 = datetime(1, 1, 1, tzinfo=UTC)
NOON = datetime(2030, 1, 2, 12, tzinfo=UTC)
NEITHER_NUMBER_NOR_TIME = [
    *("", "true", "NaN", "Infinity", "infinity", "now", "epoch", "1e999", "1e99999", "9" * 1_000),
    *("1\n", " 1", "1_0", "0x10", "١٢", "1,5", "2030-02-30", "2030-13-01", "0000-01-01"),
    *("2030-01-02T24:00:00", "2030-01-02T23:59:60Z", "2030-01-02T12:00+99:00", "01/02/2030"),
    *("0001-01-01T00:00:00+01:00", "9999-12-31T23:59:59-01:00", "2030-01-02 BC", "é" * 512),
    *("2030-W05-4", "2030-1-2", "2030-01-02\n", "2030-02-29"),
]
TIMES = {
    "2030-01-02 12:00": NOON,
    "2030-01-02T14:00:00+0200": NOON,
    "2030-01-02T07:00:00.000-05": NOON,
    "2030-01-02T13:00:00.999999999+01:00": NOON.replace(microsecond=999_999),
    "0001-01-01T00:00:00Z": YEAR_1,
}
NUMBERS = [0, -1, -33, 2**64 - 1, -(2**63), -0.0, 5e-324, sys.float_info.max, 0.1 + 0.2]
# Each value with the columns that show it. All other columns are NULL.
EDGES = [
    *((text, {"text": text}) for text in NEITHER_NUMBER_NOR_TIME),
    *((text, {"text": text, "time": at}) for text, at in TIMES.items()),
    *(
        (x, {"text": str(x), "date": x, "time": datetime(x.year, x.month, x.day, tzinfo=UTC)})
        for x in (date.min, date(1582, 10, 10), date(2028, 2, 29), date(2030, 1, 31), date.max)
    ),
    *((number, {"number": Decimal(repr(number))}) for number in NUMBERS),
    *((x, {}) for x in (math.inf, -math.inf, math.nan, None, [], {}, [1])),
    *((x, {"text": x}) for x in ["é" * 5_000, random.Random(1).randbytes(40_000).hex()]),
    (Decimal(DIGITS), {"text": DIGITS, "number": Decimal(DIGITS)}),
    (True, {"bool": True}),
    (False, {"bool": False}),
]
WRITTEN = [
    (b'{"other": 1e999999, "value" :\n 1.50 }', {"number": Decimal("1.5")}),
    (b'{"value":1e999999}', {}),
    (b'{"value":%b}' % (b"9" * 200_000), {}),
    (b'{"value":%d}' % 10**30, {"number": Decimal(10**30)}),
    (json.dumps({"\0": "\udc00", "value": "\ud83d😀"}).encode(), {"text": "\ufffd😀"}),
    (b'{"value":%b}' % (b"[" * 200_000), {}),
    (pack({"value": msgspec.msgpack.Ext(-1, struct.pack(">Iq", 0, -(2**36)))}), {}),
    (pack({"value": b""}), {}),
    (b"\x81\xa5value\xa1\xff", {}),
    (b"{", {}),
]


def clutter(chance, depth=0):
    size = chance.choice([0, 1, 3, 17])
    if depth < 2 and chance.random() < 0.3:
        items = [clutter(chance, depth + 1) for _ in range(size)]
        return chance.choice([items, {"value": 1, **{str(n): x for n, x in enumerate(items)}}])
    return chance.choice([None, *NUMBERS, b"\xc1" * size * 20, "\0é" * size * 9, YEAR_1, NOON])


def generated(chance):
    """Yield states in both formats, each with the columns that it must have."""
    cases = [*EDGES]
    for _ in range(60):
        whole = chance.choice([1, -1]) * chance.getrandbits(chance.randrange(64))
        (real,) = struct.unpack("d", chance.randbytes(8))
        text = "x" + "".join(chance.choices(["\\", "\0", "😀", '"', "u0000", "000"], k=20))
        cases += [(x, {"number": Decimal(repr(x))}) for x in (whole, real) if math.isfinite(x)]
        cases.append((text, {"text": text.replace("\0", "\ufffd")}))
        for start, bits, unit in ((YEAR_1, 58, 1), (NOON, 50, 1), (NOON, 30, 10**6)):
            at = start + timedelta(microseconds=chance.getrandbits(bits) * unit)
            yield pack({"value": at}), {"time": at}
            yield to_json({"value": at}), {"time": at, "text": msgspec.to_builtins(at)}
    for value, expected in cases:
        names = ("x" * size for size in chance.sample(range(1, 300), chance.choice([0, 2, 17])))
        fields = [("value", value), *((name, clutter(chance)) for name in names)]
        chance.shuffle(fields)
        yield from ((encode(dict(fields)), expected) for encode in (pack, to_json))


def as_in_sqlite(columns):
    """Return the values of PostgreSQL as SQLite holds them."""
    changed = {}
    if (number := columns.get("number")) is not None:
        is_whole = number == int(number) and -(2**63) <= number < 2**63
        changed["number"] = int(number) if is_whole else float(number)
    if "time" in columns:
        changed["time"] = columns["time"].replace(tzinfo=None).isoformat(" ")
    if "date" in columns:
        changed["date"] = str(columns["date"])
    return columns | changed


async def columns_of(url, table):
    rows = await select(url, f'SELECT key, "text", "number", "time", "date", "bool" FROM {table}')
    return {
        key: {name: x for name, x in zip(TYPES, values, strict=True) if x is not None}
        for key, *values in rows
    }


@pytest.mark.slow
@on_both
async def test_edge_and_random_values_arrive_by_a_commit_and_by_a_fill(url):
    chance = random.Random(1)
    cases = [*generated(chance), *WRITTEN, *((chance.randbytes(40), {}) for _ in range(300))]
    odd = "&TimeZone=Asia/Tokyo&DateStyle=German&extra_float_digits=-3"
    writer = url if url.startswith("sqlite") else f"{url}{odd}&standard_conforming_strings=off"
    await command("table", writer, "K", "committed", *COLUMNS)
    await execute(url, 'CREATE INDEX by_all ON committed ("number", "time", key)')
    await save(store := store_at(writer), {str(n): data for n, (data, _) in enumerate(cases)})
    await store.close()
    await command("table", writer, "K", "filled", *COLUMNS)
    for table in ("committed", "filled"):
        found = await columns_of(url, table)
        for number, (data, columns) in enumerate(cases):
            expected = as_in_sqlite(columns) if url.startswith("sqlite") else columns
            assert found[str(number)] == expected, data[:300]


FIELDS = {name.replace(" ", "_"): row for name, row in VALUES.items()}


def holder():
    """Return a class with a field for each of the values."""

    async def put(self) -> None:
        for name, (_, value, _) in FIELDS.items():
            setattr(self, name, value)

    hints = {name: hint | None for name, (hint, _, _) in FIELDS.items()}
    body = {"__annotations__": hints, **dict.fromkeys(FIELDS), "put": put}
    return type("Holder", (parti.Entity,), body)


@pytest.mark.process
async def test_a_turn_saves_the_table_of_values_and_both_databases_agree(postgres, tmp_path):
    columns, found = [f"{name}_{x}={name}:{x}" for name in FIELDS for x in TYPES], []
    for url in (postgres.fresh_url(), f"sqlite:///{tmp_path}/entities.db"):
        await command("table", url, "Holder", "held", *columns)
        async with Sandbox(kind := holder(), store=url) as box:
            await box.entity(kind, "a").put()
        values = iter((await select(url, "SELECT * FROM held"))[0][2:])
        row = {
            name: {x: one for x in TYPES if (one := next(values)) is not None} for name in FIELDS
        }
        counts = await command("table", url, "Holder", "filled", *columns)
        found.append((row, counts, await command("export", url, "Holder")))
    (row, counts, line), in_sqlite = found
    assert ({name: as_in_sqlite(x) for name, x in row.items()}, counts, line) == in_sqlite
    assert json.loads(line)["state"].keys() == FIELDS.keys()
    assert (row["zone"], row["decimal"]["number"]) == ({"time": BERLIN}, Decimal(DIGITS))
    assert "made-up" not in f"{row}{line}"  # the value of the secrets
