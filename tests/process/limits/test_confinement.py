"""Whichever way an application serves, a partition that kills it is confined to one member."""

import asyncio
import itertools
import sys
from contextlib import asynccontextmanager, suppress
from pathlib import Path

import pytest

import parti
from parti_cli.dev.gateway import gateway_flags
from tests.feeds.servers import running
from tests.parti_host.application import call
from tests.process.harness import Harness
from tests.process.http_workers.servers import PARTITIONS, ask
from tests.process.limits.fatal_work import Report
from tests.process.ports import claimed_base_port
from tests.released.programs import TODAY
from tests.support.sdks import go_worker_app
from tests.support.waiting import eventually

pytestmark = [pytest.mark.process, pytest.mark.timeout(240)]
long = pytest.mark.long

MEMBERS = ("m1", "m2")
FATAL = 3
KEY = next(k for k in map(str, itertools.count()) if parti.partition_of(k, PARTITIONS) == FATAL)
LOADING = [sys.executable, str(Path(__file__).with_name("loading_worker.py"))]
HOOKS = ("--worker-partitions-path", "/partitions", "--worker-prepares", "true")


def fatal_work(*arguments):
    return TODAY.with_sdk("tests.process.limits.fatal_work", *arguments)


@asynccontextmanager
async def cluster_of(folder, worker, *arguments, **options):
    harness = Harness(folder)
    with claimed_base_port() as base_port, harness.cluster as cluster:
        try:
            await asyncio.to_thread(
                cluster.up,
                len(MEMBERS),
                partitions=PARTITIONS,
                worker=[str(word) for word in worker],
                base_port=base_port,
                sidecar_arguments=["--lease-ttl-ms", "20000", *arguments],
                **options,
            )
            await harness.wait_spread(len(MEMBERS), PARTITIONS)
            yield harness
        except BaseException as error:
            error.add_note(harness.logs())
            raise


async def keeper_of(harness, *, confined, cause=""):
    """Return the member that the leader lists with the fatal partition as a suspect, if any."""
    for name, row in (await harness.members("m1")).items():
        for each in row.suspects:
            if each.partition == FATAL and each.confined >= confined and cause in each.cause:
                return name
    return None


async def check_confinement(harness, fails_as_confined=None, *, cause=""):
    """Restart the workers until one member keeps only the fatal partition, and its calls fail."""

    async def is_kept_alone():
        fails = fails_as_confined is None or await fails_as_confined()
        if (keeper := await keeper_of(harness, confined=True, cause=cause)) is not None:
            (other,) = set(MEMBERS) - {keeper}
            if not (await harness.status(other)).worker_attached:
                await asyncio.to_thread(harness.cluster.reload_workers, [other])
                await eventually(lambda: has_worker(other), f"{other} has a worker")
            kept = set(await harness.owned(keeper, "m1"))
            served = set(await harness.owned(other, "m1"))
            return fails and kept == {FATAL} and len(kept | served) == PARTITIONS
        await asyncio.to_thread(harness.cluster.start_ended)
        return False

    async def has_worker(name):
        return (await harness.status(name)).worker_attached

    await eventually(is_kept_alone, "the partition is confined", 120)


async def move_away(harness):
    owned = await harness.owned("m1", "m1")
    await harness.move(FATAL, "m2" if FATAL in owned else "m1", "m1")


def message_fails(client):
    async def fails():
        try:
            await client.send(partition=FATAL, timeout=1)
        except parti.PartiError as error:
            return isinstance(error, parti.NotExecuted) and f"{FATAL} is confined" in str(error)
        return False

    return fails


@pytest.mark.parametrize(
    ("kind", "step"),
    [
        pytest.param("sdk", "preparing", marks=long),
        ("http", "in_first_call"),
        pytest.param("http", "starting", marks=long),
        pytest.param("grpc", "starting", marks=long),
        pytest.param("go", "in_first_call", marks=[pytest.mark.external, long]),
    ],
)
async def test_a_workers_fatal_partition_is_confined(tmp_path, kind, step):
    options = {"http_path": "/messages"} if kind == "http" else {}
    worker = [*LOADING, kind, tmp_path]
    if kind == "go":
        worker = [*go_worker_app(Path(__file__).with_name("loading_go")), tmp_path]
    async with (
        cluster_of(tmp_path, worker, *(HOOKS if options else ()), **options) as harness,
        parti.Client(harness.cluster.addresses("m1").app) as client,
    ):
        (tmp_path / "fatal").write_text(step)
        if step != "in_first_call":
            await move_away(harness)
        if step == "preparing":  # what it has failed to prepare, the next worker must load
            await eventually(lambda: keeper_of(harness, confined=False), "it is suspect")
            (tmp_path / "fatal").write_text("starting")
        await check_confinement(harness, message_fails(client))
        (tmp_path / "fatal").unlink()
        await asyncio.to_thread(harness.cluster.start_ended)

        async def is_served():
            with suppress(parti.NotExecuted):
                return await client.send(partition=FATAL, timeout=10)

        await eventually(is_served, "the repaired partition is served")


@pytest.mark.parametrize("step", ["in_first_call", pytest.param("starting", marks=long)])
async def test_a_partition_that_kills_the_gateways_server_is_confined(tmp_path, step):
    flags = [*gateway_flags(["/docs/{key}"]), "--gateway-wait-ms", "1000"]
    flags += ["--gateway-partitions-path", "/partitions"]
    async with cluster_of(tmp_path, [*LOADING, "http", tmp_path], *flags) as harness:

        async def fails():
            address = harness.cluster.addresses("m1").gateway
            got = await asyncio.to_thread(ask, address, f"/docs/{KEY}", "")
            outcome = got.status, got.headers["Parti-Reason"], got.headers["Parti-Executed"]
            return outcome == (503, "NO_WORKER", "no") and f"{FATAL} is confined" in got.text

        (tmp_path / "fatal").write_text(step)
        if step == "starting":
            await move_away(harness)
        await check_confinement(harness, fails)


@pytest.mark.parametrize("work", ["call", pytest.param("reminder", marks=long)])
async def test_a_partition_that_kills_the_hosts_application_is_confined(tmp_path, work):
    store = f"sqlite:///{tmp_path}/entities.db"
    async with cluster_of(tmp_path, fatal_work("host", "-"), entity_store=store) as harness:
        url = f"http://{harness.cluster.addresses('m1').http}"

        async def fails():
            got = await call(url, "Log.cancel", KEY, timeout_ms=2_000)
            return got.status == 503 and f"{FATAL} is confined" in str(got.body)

        if work == "call":
            await check_confinement(harness, fails)
        else:
            assert (await call(url, "Log.add_later", KEY, "x", 0.5)).status == 200
            await check_confinement(harness, cause="retried")


@long
async def test_a_partition_whose_postponed_reminder_kills_its_worker_is_confined(tmp_path):
    worker = fatal_work("reminder", f"sqlite:///{tmp_path}/entities.db")
    async with (
        cluster_of(tmp_path, worker) as harness,
        parti.Client(harness.cluster.addresses("m1").app) as client,
    ):
        await client.entity(Report, KEY).order()
        await check_confinement(harness, cause="retried")


@long
@pytest.mark.external
async def test_a_partition_whose_postponed_record_kills_its_worker_is_confined(tmp_path):
    with running("redis", tmp_path) as broker:
        async with (
            cluster_of(tmp_path, fatal_work("feed", broker.address)) as harness,
            broker.source("orders", PARTITIONS) as feed,
        ):
            await feed.publish(KEY, b"fatal")
            await check_confinement(harness, cause="retried")
