"""Queries for due rows agree with a model, and do not read the backlog of other entities."""

from __future__ import annotations

import random

import asyncpg
import pytest

from parti.entities._runtime.records import due_row
from parti.entities.stores import EntityFilter, Fence, Page, Window, Write
from tests.parti.entities.databases import install_routines_of_0_9, on_both, on_postgres

pytestmark = pytest.mark.slow
ENTITIES = [("K", "ab"), ("Ka", "b"), ("Ké", "2:ü'"), ("1:K", ":"), ("K", "many")]
NOW_MS = 10_000


async def save(store, rows):
    await store.take("c", [fence := Fence(1, 0, 1, 0)])
    await store.commit([Write(fence, due={row[:3]: row for row in rows})])


def expected_page(rows, window):
    rows = [
        row
        for row in rows
        if row.bucket == window.bucket
        and (row.hash_high << 32 | row.hash_low) % window.modulus == window.partition
    ]
    due = [x for x in rows if window.from_ms <= x.at_ms <= NOW_MS and window.filter.accepts(x[:2])]
    for count, row in enumerate(due[: window.rows_max]):
        if sum(len(x.call) for x in due[:count]) > window.bytes_max:
            return Page(due[:count], row.at_ms)
    return Page(due[: window.rows_max], next((x.at_ms for x in rows if x.at_ms > NOW_MS), None))


async def compare_with_model(store):
    rng, rows = random.Random(1), []
    for entity in ENTITIES * 40 + ENTITIES[-1:] * 4_100:
        name, at_ms = f"{rng.choice('~aB')}{len(rows)}", rng.randrange(0, 12_000, 500)
        rows.append(due_row((*entity, name), at_ms, bytes(rng.choice((1, 10, 100))), 2))
    await save(store, rows)
    rows.sort(key=lambda row: (row.at_ms, row.name))
    for absent in (0, 200):
        skipped = frozenset([ENTITIES[-1], *(("K", str(n)) for n in range(absent))])
        windows = []
        for _ in range(150):
            modulus, from_ms = rng.choice((1, 1, 3)), rng.choice((0, 4_000, 9_000))
            place = (rng.randrange(2), modulus, rng.randrange(modulus), from_ms)
            rows_max = rng.choice((1, 5, 50))
            chosen = rng.choice([EntityFilter(None, skipped), *map(EntityFilter, ENTITIES)])
            windows.append(Window(*place, rows_max, chosen, rng.choice((0, 100, 500, 1 << 62))))
        assert await store.due(windows, NOW_MS) == [expected_page(rows, x) for x in windows]


@on_both
async def test_pages_agree_with_a_model(store):
    await compare_with_model(store)


def backlog():
    """Return ten rows of the entity `few`, and then 20,000 of the entity `many`."""
    keys = ["few"] * 10 + ["many"] * 20_000
    return [due_row(("K", key, f"~{n}"), n // 10, b"call", 1) for n, key in enumerate(keys)]


async def test_sqlite_does_not_read_a_whole_backlog_for_one_entity(store):
    await save(store, backlog())
    hundreds_of_steps = []
    store.real._database.set_progress_handler(lambda: hundreds_of_steps.append(1), 100)
    for key, count, most in (("few", 10, 20), ("many", 256, 400)):
        hundreds_of_steps.clear()
        window = Window(0, 1, 0, 0, 256, EntityFilter(("K", key)))
        (page,) = await store.due([window], NOW_MS)
        assert len(page.rows) == count
        assert len(hundreds_of_steps) < most


@on_postgres
async def test_the_routines_of_0_9_are_replaced_by_ones_that_read_no_whole_backlog(store, url):
    async def rows_read(key, routine="parti_due_linked"):
        link = await asyncpg.connect(url)
        try:
            poll = "(current_schema, '{0}', '{1}', '{0}', '{0}', '{256}', $1, $2, $3)"
            await link.execute("BEGIN")
            assert await link.fetch(f"SELECT {routine}{poll}", [f"1:K{key}"], [], NOW_MS)
            return await link.fetchval(
                "SELECT seq_tup_read + idx_tup_fetch FROM pg_stat_xact_user_tables"
                " WHERE relid = 'parti_due'::regclass"
            )
        finally:
            await link.close()

    await save(store, backlog())
    await install_routines_of_0_9(url)
    assert await rows_read("few", "parti_due_rows") > 20_000
    await store.close()
    await store.keys("K")
    assert await rows_read("few") < 50
    assert await rows_read("many") < 5_000
