"""A cluster that reads a real broker is backed up under load, destroyed and restored."""

import asyncio
import itertools
from pathlib import Path

import pytest

import parti
from parti_common.backups import locations
from parti_common.formats import checkpoints
from tests.feeds.commands import parti_command
from tests.feeds.ledger import Tally
from tests.feeds.run import Run, under_load
from tests.feeds.servers import Broker

pytestmark = [pytest.mark.process, pytest.mark.external, pytest.mark.timeout(300)]

LEASE_MS = 30_000  # long enough not to expire on a busy machine
FEED_KEYS = checkpoints.PREFIX.encode()


class Recording(Tally):
    """A tally that also remembers which records ran since it was created."""

    def __init__(self, earlier: Tally) -> None:
        super().__init__(earlier.done, earlier.out_of_order)
        self.ran: set[tuple[str, int]] = set()

    def count(self, key: str, number: int, fault: str) -> None:
        self.ran.add((key, number))
        super().count(key, number, fault)


async def _entries(client: parti.Client) -> list[parti.kv.Item]:
    return [one async for one in client.kv.range() if not one.key.startswith(FEED_KEYS)]


async def _save_beside_writes(run: Run, client: parti.Client, file: Path) -> int:
    """Save a backup at a follower during writes; return a revision that it must contain."""

    async def write() -> None:
        for number in itertools.count():
            await client.kv.put(f"load/{number:06}", "x")

    writing = asyncio.create_task(write())
    try:
        acknowledged = await client.kv.put("config", b"\0\xff")
        await parti_command(f"backup save {file} --addr {run.cluster.addresses('m2').admin}")
    finally:
        writing.cancel()
        await asyncio.wait([writing])
    return acknowledged


async def test_store_items_feeds_and_fences_survive_the_loss_of_all_disks(
    tmp_path: Path, nats: Broker
) -> None:
    file, run = tmp_path / "saved.backup", Run(tmp_path, 2, 3)
    async with under_load(run, [nats], rate=60, lease_ms=LEASE_MS):
        committed = set(run.ledger.tallies["nats-cluster"].done)
        await run.split(2)  # every owner commits its position
        async with parti.Client(run.cluster.addresses("m1").app) as client:
            await client.items("cameras").add("entrance", weight=3, data={"fps": 25})
            acknowledged = await _save_beside_writes(run, client, file)
            await client.kv.put("too late", "x")
            written = await _entries(client)
        await run.moves(4)  # the database sees epochs that the backup lacks
        old_id, flags = (await run.status("m1")).cluster_id, run.cluster.files.load().arguments
        revision = locations.read(str(file)).backup.summary.revision
        assert acknowledged <= revision < max(one.entry.revision for one in written)

        async with run.fault("kill"):
            await asyncio.to_thread(run.cluster.close)
            feed = Recording(run.ledger.tallies["nats-cluster"])
            run.ledger.tallies["nats-cluster"] = feed
            await asyncio.to_thread(
                run.cluster.up,  # deletes the old disks
                2,
                partitions=run.partitions,
                worker=run.worker_command,
                sidecar_arguments=[*flags, "--restore", str(file)],
            )
        assert feed.ran
        assert committed
        assert not committed & feed.ran
        assert (await run.status("m2")).cluster_id != old_id
        async with parti.Client(run.cluster.addresses("m2").app) as client:
            restored = await _entries(client)
        assert restored == [one for one in written if one.entry.revision <= revision]
        assert b"parti/items/cameras/entrance" in {one.key for one in restored}
