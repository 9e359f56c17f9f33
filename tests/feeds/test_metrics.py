"""Sidecars export metrics from the checkpoints of their own partitions."""

from types import SimpleNamespace

import parti
from parti.testing import FakeSidecar
from parti_common.formats.checkpoints import PREFIX, Checkpoint
from parti_sidecar.metrics.catalog import FEEDS
from parti_sidecar.metrics.feeds import PAGES_MAX, owned_checkpoints


async def test_metrics_count_only_current_valid_checkpoints_of_owned_partitions(
    sidecar: FakeSidecar,
) -> None:
    values = {
        "a/2/0": Checkpoint(1, lag=100).encoded(),  # before a split
        "a/16/0": Checkpoint(2, lag=1, gaps=4, strays=7).encoded(),
        "a/16/1": Checkpoint(2, lag=2, dead_letters=5, error="stuck", stopped="gap").encoded(),
        "a/16/2": Checkpoint(2, lag=100).encoded(),
        "b/16/0": Checkpoint(2).encoded(),
        "c/16/0": b"\xff",
        "other": b"",
    }
    async with parti.Client(sidecar.address) as client:
        for key, value in values.items():
            await client.kv.put(PREFIX + key, value)
    feeds = owned_checkpoints(sidecar.store.store, lambda partition: partition < 2)
    readings = SimpleNamespace(member=SimpleNamespace(feeds=feeds))
    assert {one.name: {feed: n for (feed,), n in one.read(readings)} for one in FEEDS} == {
        "parti_feed_lag_records": {"a": 3},
        "parti_feed_stalled_partitions": {"a": 1, "b": 0},
        "parti_feed_stopped_partitions": {"a": 1, "b": 0},
        "parti_feed_dead_letters": {"a": 5, "b": 0},
        "parti_feed_gaps": {"a": 4, "b": 0},
        "parti_feed_stray_records": {"a": 7},
    }


async def test_a_scrape_reads_a_limited_number_of_checkpoints(sidecar, monkeypatch) -> None:
    monkeypatch.setattr("parti_sidecar.metrics.feeds.RANGE_ITEMS_MAX", 1)
    async with parti.Client(sidecar.address) as client:
        for partition in range(PAGES_MAX + 1):
            await client.kv.put(f"{PREFIX}a/1024/{partition}", Checkpoint(1).encoded())
    assert len(owned_checkpoints(sidecar.store.store, lambda _: True)["a"]) == PAGES_MAX
