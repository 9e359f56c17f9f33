"""Warm moves between real members: a rolling restart, a split, and `prepare`."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest

import parti
from tests.process.harness import Harness
from tests.process.insisting import PatientHarness
from tests.process.partitions.cache_load import CACHE_WORKER, CacheLoad
from tests.process.splitting import LONG_LEASE_MS, cli

pytestmark = [pytest.mark.process, pytest.mark.timeout(240)]

PARTITIONS = 8
KEYS = 400
FLAGS = (
    f"--lease-ttl-ms={LONG_LEASE_MS}",
    f"--worker-silence-ms={LONG_LEASE_MS}",
    "--move-patience-ms=60000",
    "--election-ms=3000",
)


class CacheHarness(PatientHarness):
    """A cluster whose workers are caches."""

    options: tuple[str, ...] = ()

    @property
    def worker_command(self) -> list[str]:
        return [*CACHE_WORKER, *self.options]


@asynccontextmanager
async def cache_cluster(folder: Path, members: int, *options: str) -> AsyncIterator[Harness]:
    harness = CacheHarness(folder)
    harness.options = options
    try:
        await harness.open(members, FLAGS, PARTITIONS)
        yield harness
    except BaseException as error:
        error.add_note(harness.logs())
        raise
    finally:
        await harness.close()


async def test_a_rolling_restart_and_a_split_keep_every_hit(tmp_path: Path) -> None:
    async with cache_cluster(tmp_path, 3, "--padding=1500000") as harness:
        load, cluster = CacheLoad(KEYS), harness.cluster
        assert await load.read_all(cluster) == {"miss": KEYS}
        await load.rolling_restart(cluster, pause_s=0.02)
        assert set(load.outcomes) == {"hit"}
        assert not (await cli(harness, "m1", "split", "16", "--yes")).returncode
        assert await load.read_all(cluster) == {"hit": KEYS}
        assert await harness.metric("m1", "parti_warm_starts_total")


async def test_the_target_prepares_while_the_old_owner_serves(tmp_path: Path) -> None:
    async with (
        cache_cluster(tmp_path, 2, "--prepares") as harness,
        parti.Client(harness.cluster.addresses("m1").app) as client,
    ):
        partition = (await harness.owned("m1", "m1"))[0]
        # A partition that its worker has not started yet is handed over without preparing.
        await client.send(partition=partition, payload=b"")
        await harness.move(partition, "m2", "m1")
        await harness.wait_owner(partition, "m2", "m1")
        assert (await client.send(partition=partition, payload=b"")).payload == b"ahead"
