"""Reads of stored reminders and tells share their queries, and count their bytes."""

import asyncio

import pytest

import parti
from parti.entities import _limits as limits
from parti.entities._runtime.due.tell_sequences import TellSequences
from parti.entities.stores import _pages
from tests.parti.entities.databases import on_both
from tests.parti.entities.tells.post import FAULTS, Post, numbered, stored


async def fail_once(box, senders, *letters):
    FAULTS[letters[0]] = parti.RetryAfter(60)
    await asyncio.gather(*(box.entity(Post, x).send(to, *letters) for x, to in senders))
    await box.advance()
    FAULTS.clear()


@pytest.mark.slow
async def test_the_retries_of_many_senders_share_queries(box, store):
    await fail_once(box, [(sender, "b") for sender in numbered(60)], "first", "second")
    store.calls.clear()
    await box.advance(60)
    assert await box.entity(Post, "b").read() == ["first"] * 60 + ["second"] * 60
    assert len(store.calls["spans"]) < 10


@pytest.mark.slow
async def test_the_first_unnamed_reminders_of_many_entities_share_queries(box, store):
    await asyncio.gather(*(box.entity(Post, key).plan("x") for key in numbered(60)))
    assert 0 < len(store.calls["spans"]) < 30


@pytest.mark.slow_cases
@on_both
@pytest.mark.parametrize("budget", [0, 10_000])
async def test_a_recovering_backlog_reads_little_ahead(box, monkeypatch, budget):
    letters, sizes = [x * 1_000 for x in "0123456789"], []
    count, memory = TellSequences._count, box.worker._calls.due._read_ahead

    def noting(sequences, size_bytes):
        count(sequences, size_bytes)
        sizes.append(memory.size_bytes)

    monkeypatch.setattr(limits, "READ_AHEAD_BYTES_MAX", budget)
    monkeypatch.setattr(TellSequences, "_count", noting)
    await fail_once(box, [("a", key) for key in "bcd"], *letters)
    await box.advance(60)
    assert [await box.entity(Post, key).read() for key in "bcd"] == [letters] * 3
    assert (max(sizes) <= budget, memory.size_bytes, memory.readers) == (True, 0, 0)


@pytest.mark.slow
@on_both
async def test_neither_a_listing_nor_an_erasure_reads_a_backlog_of_large_tells_at_once(box, store):
    FAULTS["0"] = parti.RetryAfter(60)
    await box.entity(Post, "a").send("b", "0")
    for _ in range(7):
        await box.entity(Post, "a").send("b", "x" * 900_000)
    await box.advance()
    assert len(await stored(store)) == 1 + -(-_pages.PAGE_BYTES // 900_000)
    store.calls.clear()
    await box.entity(Post, "b").receive("erase")
    assert sum(x.bytes_max for (spans,) in store.calls["spans"] for x in spans) < 900_000
    assert await stored(store) == []
