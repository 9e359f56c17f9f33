"""The contract of `Store`, checked on SQLite and PostgreSQL."""

from __future__ import annotations

import asyncio

import pytest
from click.testing import CliRunner

from parti.entities.__main__ import main
from parti.entities._runtime.turns import due_row
from parti.entities.stores import Fence, Page, Saved, Store, Window, Write, store_at

pytestmark = pytest.mark.parametrize(
    "url", ["sqlite", pytest.param("postgres", marks=pytest.mark.process)], indirect=True
)


def write(fence: Fence, key: str) -> Write:
    row = due_row(("K", key, "n"), 5, b"call", 1)
    return Write(fence, {("K", key): Saved(1, b"data")}, {row[:3]: row}, key.encode(), 100)


async def takes(store: Store, fence: Fence, cluster: str = "c") -> bool:
    return fence.token in (await store.take(cluster, [fence])).tokens


async def due_keys(store: Store) -> list[str]:
    (page,) = await store.due([Window(0, 1, 0, 0, 10)], 5)
    return [row.key for row in page.rows]


async def test_a_fenced_write_changes_nothing_and_does_not_fail_the_others(store: Store) -> None:
    lost, kept = Fence(2, 0, 1, 100), Fence(2, 1, 1, 200)
    await store.take("c", [lost, kept])
    assert await takes(store, Fence(2, 0, 1 << 33, 300))
    assert not await takes(store, lost)
    assert await store.commit([write(lost, "a"), write(kept, "b")]) == {200}
    assert not await store.commit([Write(lost, {("K", "b"): None}, {("K", "b", "n"): None})])
    assert await store.keys("K") == await due_keys(store) == ["b"]
    assert [await store.receipts(fence, 0) for fence in (lost, kept)] == [[], [b"b"]]


async def test_a_repeated_commit_does_not_bring_back_a_tell_that_has_run(store: Store) -> None:
    sender, receiver = Fence(2, 0, 1, 100), Fence(2, 1, 1, 200)
    await store.take("c", [sender, receiver])
    await store.commit([write(sender, "a")])
    await store.commit([Write(receiver, {("K", "a"): None}, {("K", "a", "n"): None})])
    assert await store.commit([write(sender, "a")]) == {100}
    assert await store.keys("K") == await due_keys(store) == []


async def test_a_descendant_fences_its_ancestors_and_no_other_partition(store: Store) -> None:
    parent, uncle = Fence(2, 0, 1, 100), Fence(2, 1, 1, 200)
    await store.take("c", [parent, uncle])
    assert await takes(store, Fence(8, 6, 9, 300))
    assert await store.commit([write(parent, "a"), write(uncle, "b")]) == {200}
    assert not await takes(store, parent)
    assert not await takes(store, Fence(4, 2, 2, 400)), (
        "an ancestor that never set a fence is rejected too"
    )
    assert await takes(store, Fence(4, 0, 2, 500)), "a child may reuse its parent's number"


async def test_another_cluster_is_refused_until_it_adopts(store: Store, url: str) -> None:
    old, new = Fence(2, 0, 1, 100), Fence(2, 0, 1, 200)
    adopt = (CliRunner().invoke, main, ["adopt", url, "d"])
    assert "no cluster has used" in (await asyncio.to_thread(*adopt)).output
    assert await takes(store, old)
    assert not await takes(store, new, "d")
    assert (await asyncio.to_thread(*adopt)).exit_code == 0
    assert not await store.commit([write(old, "a")])
    assert not await takes(store, old)
    assert await takes(store, new, "d")


async def test_queries_respect_times_and_page_limits_and_accept_any_key(store: Store) -> None:
    keys = ["'); DROP TABLE parti_entity; --", "NULL", "{}?$1", "é" * 512]
    await store.take("c", [Fence(1, 0, 1, 0)])
    for token, key in enumerate(keys):
        await store.commit([write(Fence(1, 0, 1, token), key)])
    assert len(await store.load([("K", key) for key in [*keys, "absent"]])) == len(keys)
    assert await store.keys("K", after=keys[0], limit=2) == keys[1:3]
    assert await store.due([Window(0, 1, 0, 0, 10)], 4) == [Page([], 5)]
    assert await store.due([Window(0, 1, 0, 6, 10)], 9) == [Page([], None)]
    for before_ms, left in ((100, len(keys)), (101, 0)):
        await store.prune(before_ms)
        assert len(await store.receipts(Fence(1, 0, 1, 0), 0)) == left


async def test_a_url_from_a_secret_or_sqlalchemy_opens_the_same_database(
    store: Store, url: str
) -> None:
    await takes(store, Fence(1, 0, 1, 0))
    scheme, _, rest = url.partition(":")
    same = store_at(f"\ufeff'{scheme.upper()}+driver:{rest}'\r\n")
    try:
        assert (await same.take("d", [Fence(1, 0, 1, 0)])).cluster_id == "c"
    finally:
        await same.close()
