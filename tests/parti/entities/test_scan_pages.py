"""Scans read pages of limited bytes, and short logs share a query."""

from __future__ import annotations

import json
import random
from contextlib import aclosing
from types import ModuleType

import pytest

import parti
from parti.entities._export import export_kind
from parti.entities._model.logs import Bounds
from parti.entities._model.wire import pack
from parti.entities._runtime import scanned_logs
from parti.entities._runtime.logs import ENTRY_KIND, Row
from parti.entities._runtime.records import due_row
from parti.entities._tables import postgres, sqlite
from parti.entities.stores import Fence, Saved, Write, _pages, _scan, _sqlite_tables
from parti.entities.stores._scan import PAGE_ROWS, open_scan
from tests.parti.entities.databases import on_both
from tests.parti.entities.findings import checked
from tests.parti.entities.table_helpers import command, save
from tests.support.seeds import chosen_seeds

LARGE = {"text": "x" * 1_000_000}


class Chat(parti.Entity):
    lines: parti.Log[str]
    visits: parti.Log[str]


@pytest.fixture
def pages(monkeypatch):
    """The size of each row's data, for each query of a scan that reads data."""
    found = []

    def tap(cls, name):
        async def tapped(*args):
            rows = await real(*args)
            found.append([len(row[-1] or b"") for row in rows])
            return rows

        real = getattr(cls, name)
        monkeypatch.setattr(cls, name, tapped)

    tap(_scan._Postgres, "_page")
    tap(_scan._Sqlite, "_page")
    tap(_scan._Sqlite, "_named")
    return found


async def commit(store, states, due=None):
    await store.take("c", [fence := Fence(1, 0, 1, 0)])
    assert await store.commit([Write(fence, states, due or {})])


async def save_chats(store, rng, count, lengths):
    """Save chats with random logs, and return the texts of each log by key."""
    rows, expected = {}, {}
    for key in (f"{number:04}" for number in range(count)):
        logs, expected[key] = {}, {}
        for name in rng.sample(("lines", "visits"), rng.randrange(1, 3)):
            first = rng.choice((0, 7))
            log = logs[name] = Bounds(
                rng.randbytes(16).hex(), first, first + rng.choice(lengths), 1
            )
            texts = [f"{key}.{n}" * rng.choice((1, 1, 30)) for n in range(log.end + 1)]
            expected[key][name] = texts[first:-1]
            for position, text in enumerate(texts):  # including dropped ones and a later one
                rows[ENTRY_KIND, log.key(position)] = Saved(1, pack({name: text}))
        rows["Chat", key] = Row(None, logs).encoded()
    await commit(store, rows)
    return expected


async def exported(url):
    parts = []
    await export_kind(url, "Chat", parts.append, pytest.fail, logs=True)
    return {
        line["key"]: {name: [x["value"] for x in log] for name, log in line["logs"].items()}
        for line in map(json.loads, b"".join(parts).splitlines())
    }


async def check_summary(url):
    module = ModuleType(__name__)
    module.Chat = Chat
    return (await checked(module, url))[-1]


@on_both
@pytest.mark.seeded
@pytest.mark.slow_cases
@pytest.mark.parametrize("seed", chosen_seeds(3, new=20))
async def test_each_log_has_its_entries_wherever_pages_end(url, store, pages, monkeypatch, seed):
    page_bytes = (300, 1, 5_000)[seed % 3]
    for module in (_pages, _scan):
        monkeypatch.setattr(module, "PAGE_BYTES", page_bytes)
    monkeypatch.setattr(scanned_logs, "PAGE_ROWS", 8)
    expected = await save_chats(store, random.Random(seed), 12, (0, 1, 2, 3, 7, 8, 9))
    assert await exported(url) == expected
    count = sum(len(log) for logs in expected.values() for log in logs.values())
    assert f"entities: 12, entries: {count}," in await check_summary(url)
    assert all(sum(page[:-1]) < page_bytes for page in pages)


@on_both
@pytest.mark.slow
async def test_short_logs_share_their_queries(url, store, pages):
    expected = await save_chats(store, random.Random(0), PAGE_ROWS + 50, (2,))
    count = sum(len(logs) * 2 for logs in expected.values())
    for read in (exported, check_summary):
        pages.clear()
        await read(url)
        assert sum(map(len, pages)) == len(expected) + count
        assert len(pages) <= count // PAGE_ROWS + 5


@on_both
@pytest.mark.slow
async def test_pages_of_states_and_reminders_end_at_the_limit_of_bytes(url, store, pages):
    keys, data = [*"abcdefg"], pack(LARGE)
    due = [due_row(("K", key, "r"), 1, data, 1) for key in keys]
    await commit(store, {("K", key): Saved(1, data) for key in keys}, {x[:3]: x for x in due})
    async with aclosing(await open_scan(url)) as scan:
        assert [key async for key, _ in scan.states("K")] == keys
        assert [row async for row in scan.due()] == due
    assert [*map(len, pages)] == [5, 2, 5, 2, 0]


@on_both
@pytest.mark.slow
async def test_a_query_table_is_filled_in_pages_of_limited_bytes(url, store, monkeypatch):
    counts = []

    def tap(cls):
        async def fill(*args):
            last, copied = await real(*args)
            counts.append(len(copied))
            return last, copied

        real = cls.fill
        monkeypatch.setattr(cls, "fill", fill)

    tap(postgres.PostgresTables)
    tap(sqlite.SqliteTables)
    await save(store, dict.fromkeys("abcdefg", LARGE | {"n": 1}))
    await command("table", url, "K", "ks", "n:number")
    assert counts == [5, 2, 0]
    if url.startswith("sqlite"):  # where the store copies the states of each commit
        counts.clear()
        monkeypatch.setattr(_sqlite_tables, "copy_rows", lambda *args: counts.append(len(args[-1])))
        await save(store, dict.fromkeys("abcdefg", LARGE | {"n": 2}))
        assert counts == [5, 2]
