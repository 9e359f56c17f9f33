"""A stored position whose epoch is higher than the partition's, as after a restore by hand."""

import json
from types import SimpleNamespace
from typing import Any

import pytest

import parti
from parti.feeds import Feed, SourceError
from parti.feeds._start import first_checkpoint, store_error
from parti.testing import FakeSidecar
from parti_common.formats.checkpoints import Checkpoint, Slot
from parti_sidecar.metrics.catalog import FEEDS
from parti_sidecar.metrics.feeds import owned_checkpoints
from tests.feeds.commands import parti_command
from tests.feeds.memory import Memory, Seen, checkpoints, stored

SLOT = Slot("log", 1, 0)


@pytest.mark.slow
async def test_a_fenced_out_feed_counts_as_stalled_until_its_position_is_confirmed(
    sidecar: FakeSidecar,
) -> None:
    source, seen, at = Memory(), Seen(), f"--addr {sidecar.address}"
    source.add("a", 1, 2)
    async with parti.Client(sidecar.address) as client:
        await client.kv.put(SLOT.key, Checkpoint(9, "1", source_partitions=1, lag=0).encoded())
    async with parti.Worker(seen, sidecar.address, sources=[source]):
        await stored(sidecar, lambda one: one.error)
        (row,) = json.loads(await parti_command(f"feeds list -o json {at}"))
        assert (row["stalled"], row["lag"], seen.begun) == (1, None, [])
        assert "epoch 9" in row["error"]
        feeds = owned_checkpoints(sidecar.store.store, lambda _: True)
        (metric,) = (one for one in FEEDS if one.name == "parti_feed_stalled_partitions")
        assert [*metric.read(SimpleNamespace(member=SimpleNamespace(feeds=feeds)))] == [
            (("log",), 1)
        ]
        await parti_command(f"feeds set-position log --partition 0 --after 1 {at}")
        await stored(sidecar, lambda one: one.position == "2" and not one.error)
    assert seen.texts == ["2"]


async def test_a_former_owner_leaves_the_checkpoint_of_its_successor_alone(
    sidecar: FakeSidecar,
) -> None:
    former: Any = SimpleNamespace(
        epoch=1, partition=0, lineage=SimpleNamespace(counts=[1]), may_run=lambda: False
    )
    successors = Checkpoint(2, source_partitions=1, wanted="first")
    async with parti.Client(sidecar.address) as client:
        await client.kv.put(SLOT.key, successors.encoded())
        with pytest.raises(SourceError, match="epoch 1 is over"):
            await first_checkpoint(Feed(Memory()), former, client.kv)
        await store_error(SLOT, former, client.kv, "an error of the former owner")
        assert await checkpoints(client) == [successors]
