"""A worker never builds on a stale read, nor on another database than its cluster's."""

from __future__ import annotations

import asyncio
import dataclasses
import zlib
from datetime import datetime
from zoneinfo import ZoneInfo

import pytest

import parti
from parti.entities._runtime.database_check import KEY
from parti.entities.stores import Fence, Saved
from parti.entities.stores.postgres import PostgresStore
from parti.entities.stores.sqlite import MemoryStore
from parti.entities.testing import Sandbox
from parti.testing import FakeSidecar
from tests.parti.entities.kinds import Log
from tests.support.waiting import until

DATABASES = ["sqlite", pytest.param("postgres", marks=pytest.mark.process)]


@pytest.mark.slow_cases
@pytest.mark.parametrize("url", DATABASES, indirect=True)
@pytest.mark.parametrize("stale_lines", [0, 1])
async def test_a_turn_on_a_stale_read_runs_again_on_the_stored_state(box, store, stale_lines):
    log, copies = box.entity(Log, "a"), []
    for _ in range(2):
        copies.append(await store.load([("Log", "a")]))
        await log.add()
    await box.restart()

    async def stale(_real):
        return copies[stale_lines]

    store.once["load"] = stale
    assert await log.add() == 3
    assert box.worker.entity_counts.fenced == 1


@pytest.mark.slow
@pytest.mark.parametrize("url", DATABASES, indirect=True)
async def test_a_second_database_is_rejected_until_the_record_is_deleted(box, caplog):
    await box.entity(Log, "a").add()
    await box.restart()
    await box.worker.stop()
    async with parti.EntityWorker(Log, store=MemoryStore(), address=box.sidecar.address) as other:
        await until(lambda: other.counts.callback_failures >= 4 or other.partitions)
        assert not other.partitions
    assert f"parti kv delete {KEY}" in caplog.text
    await box.client.kv.delete(KEY)
    async with parti.EntityWorker(Log, store=MemoryStore(), address=box.sidecar.address):
        assert await box.entity(Log, "a").add() == 1


@pytest.mark.process
async def test_databases_from_a_dump_of_the_schema_get_different_ids(postgres):
    ids = []
    for _ in range(2):
        store = await _store_without_an_id(postgres)
        ids.append({*await asyncio.gather(*(store.identity("c") for _ in range(3)))})
        await store.close()
    assert [len(each) for each in ids] == [1, 1]
    assert ids[0] != ids[1]


@pytest.mark.process
async def test_the_record_of_a_missing_id_is_replaced_only_for_a_database_that_had_none(postgres):
    async with FakeSidecar(partitions=1) as sidecar, parti.Client(sidecar.address) as client:
        await client.kv.put(KEY, "None")  # as a worker of 0.4 did
        async with parti.EntityWorker(Log, store=MemoryStore(), address=sidecar.address) as other:
            await until(lambda: other.counts.callback_failures or other.partitions)
            assert not other.partitions
        store = await _store_without_an_id(postgres)
        async with parti.EntityWorker(Log, store=store, address=sidecar.address):
            assert await client.entity(Log, "a").add() == 1
            assert (await client.kv.get(KEY)).value.decode() == await store.identity("c")
        await store.close()


@pytest.mark.process
async def test_a_store_with_partitions_reads_from_no_other_database_behind_its_url(postgres):
    url = postgres.fresh_url()
    schema = url.rpartition("=")[2]
    serving, waiting = PostgresStore(url), PostgresStore(url)
    own = await serving.identity("c")
    await serving.take("c", [Fence(1, 0, 1, 1)])
    await serving.close()  # as when the server restarts, here without its data
    postgres.sql(f"ALTER SCHEMA {schema} RENAME TO {schema}_away; CREATE SCHEMA {schema}")
    with pytest.raises(ConnectionError, match=own):
        await serving.load([("Log", "a")])
    assert await waiting.identity("c") != own
    await waiting.close()

    postgres.sql(f"DROP SCHEMA {schema} CASCADE; ALTER SCHEMA {schema}_away RENAME TO {schema}")
    for store in (serving, waiting):
        assert await store.identity("c") == own
        await store.close()


async def _store_without_an_id(postgres):
    url = postgres.fresh_url()
    first = PostgresStore(url)
    await first.kinds()  # creates the tables
    await first.close()
    postgres.sql(f"DELETE FROM {url.rpartition('=')[2]}.parti_database")
    return PostgresStore(url)


async def test_the_database_of_another_cluster_is_not_recorded(store):
    await store.take("other", [Fence(1, 0, 1, 1)])
    async with (
        FakeSidecar(partitions=1) as sidecar,
        parti.EntityWorker(Log, store=store, address=sidecar.address) as worker,
        parti.Client(sidecar.address) as client,
    ):
        await until(lambda: worker.counts.callback_failures)
        assert await client.kv.get(KEY) is None


@pytest.mark.slow
async def test_a_full_key_value_store_stops_workers_only_until_the_id_is_recorded(store, caplog):
    async def fill():
        with pytest.raises(parti.NotExecuted, match="full"):
            await asyncio.gather(*(client.kv.put(f"filler/{n}", "") for n in range(20)))

    async with (
        FakeSidecar(partitions=1, store_bytes_max=1024) as sidecar,
        parti.Client(sidecar.address) as client,
    ):
        await fill()
        async with parti.EntityWorker(Log, store=store, address=sidecar.address) as worker:
            await until(lambda: worker.counts.callback_failures or worker.partitions)
            assert not worker.partitions
            assert "kv_bytes_max" in caplog.text
        for n in range(20):
            await client.kv.delete(f"filler/{n}")
        async with parti.EntityWorker(Log, store=store, address=sidecar.address):
            assert await client.entity(Log, "a").add() == 1
        await fill()
        async with parti.EntityWorker(Log, store=store, address=sidecar.address):
            assert await client.entity(Log, "a").add() == 2


class Compressing(MemoryStore):
    """Its rows differ from the states that the worker sees, and it drops their revisions."""

    async def commit(self, writes):
        def compressed(states):
            return {name: x and Saved(x.version, zlib.compress(x.data)) for name, x in states}

        changed = [dataclasses.replace(x, states=compressed(x.states.items())) for x in writes]
        return await super().commit(changed)

    async def load(self, ids):
        rows = await super().load(ids)
        return {name: Saved(x.version, zlib.decompress(x.data)) for name, x in rows.items()}


async def test_a_store_that_transforms_states_saves_an_entity_that_it_has_loaded():
    async with Sandbox(Log, store=Compressing()) as box:
        await box.entity(Log, "a").add()
        await box.restart()
        assert await box.entity(Log, "a", timeout=10).add() == 2
        assert not box.worker.entity_counts.fenced


class Visits(parti.Entity):
    times: list[datetime] = []

    async def add(self, zone: str) -> list[str]:
        self.times.append(datetime(2027, 1, 1, tzinfo=ZoneInfo(zone) if zone else None))
        return [str(time.tzinfo or "") for time in self.times]


@pytest.mark.parametrize("zone", ["", "Asia/Tokyo"])  # a zone needs an exact form
@pytest.mark.parametrize("buffer", [bytearray, memoryview])
async def test_a_store_may_return_the_buffers_of_its_driver(buffer, zone):
    class Buffers(MemoryStore):
        async def load(self, ids):
            rows = await super().load(ids)
            return {name: x._replace(data=buffer(x.data)) for name, x in rows.items()}

    async with Sandbox(Visits, store=Buffers()) as box:
        await box.entity(Visits, "a").add(zone)
        await box.restart()
        assert await box.entity(Visits, "a").add(zone) == [zone, zone]
