"""A partition whose load kills its worker is named and confined."""

import asyncio
import sys
import urllib.request
from pathlib import Path

import pytest

import parti
from parti_operator.admin_messages import sidecar_seen
from tests.process.harness import running_cluster
from tests.process.http_workers.servers import PARTITIONS, serving
from tests.process.splitting import cli
from tests.support.sdks import go_worker_app
from tests.support.waiting import eventually

pytestmark = [pytest.mark.process, pytest.mark.timeout(180)]
long = pytest.mark.long

FATAL = 3
WORKER = [sys.executable, str(Path(__file__).with_name("loading_worker.py"))]
PATIENT = ("--lease-ttl-ms", "20000")
STEPS = ("starting", "preparing", "in_first_call")


def cluster_of(kind, folder):
    if kind == "http":
        hooks = ("--worker-partitions-path", "/partitions", "--worker-prepares", "true")
        return serving(folder, 2, [*WORKER, kind, folder / "notes"], *hooks)
    worker = [*WORKER, kind]
    if kind == "go":
        worker = go_worker_app(Path(__file__).with_name("loading_go"))
    return running_cluster(folder, 2, partitions=PARTITIONS, worker=worker, arguments=PATIENT)


async def other_than_owner(harness):
    owned = await harness.owned("m1", "m1")
    return "m2" if FATAL in owned else "m1"


@pytest.mark.parametrize("step", STEPS)
@pytest.mark.parametrize(
    "kind",
    [
        pytest.param("sdk", marks=long),
        "http",
        pytest.param("go", marks=[pytest.mark.external, long]),
    ],
)
async def test_the_log_and_the_status_name_only_the_fatal_partition(tmp_path, kind, step):
    async with (
        cluster_of(kind, tmp_path) as harness,
        parti.Client(harness.cluster.addresses("m1").app) as client,
    ):
        for partition in range(PARTITIONS):
            await client.send(partition=partition, timeout=60)
        target = await other_than_owner(harness)
        (harness.notes / "fatal").write_text(step)
        await harness.move(FATAL, target, "m1")
        if step == "in_first_call":
            await harness.wait_owner(FATAL, target, "m1")
            with pytest.raises(parti.UnknownOutcome):
                await client.send(partition=FATAL, timeout=60)
        await harness.wait_log(target, "worker left")
        lines = harness.cluster.files.log(target, "sidecar").read_text().splitlines()
        [line] = [each for each in lines if "worker left" in each]
        assert "WARNING" in line
        assert f"{step}={FATAL}" in line.split()
        history = sidecar_seen(await harness.status(target)).worker_history
        assert (history.lost, history.frozen, history.loading) == (True, False, (FATAL,))


def live_page(harness):
    """Return the first event of the live page."""
    url = f"http://{harness.cluster.addresses('m1').http}/live/events"
    with urllib.request.urlopen(url, timeout=30) as events:
        return next(line for line in events if line.startswith(b"data:")).decode()


async def test_a_confined_partition_is_shown_everywhere_until_a_move_tries_it_again(tmp_path):
    async with (
        cluster_of("sdk", tmp_path) as harness,
        parti.Client(harness.cluster.addresses("m1").app) as client,
    ):
        target = await other_than_owner(harness)
        (harness.notes / "fatal").write_text("starting")
        await harness.move(FATAL, target, "m1")
        await harness.wait_log(target, "worker left")

        async def explanation():
            return " ".join((await cli(harness, "m1", "explain", str(FATAL))).stdout.split())

        async def is_confined():
            return any(each.confined for each in (await harness.members("m1"))[target].suspects)

        assert "to be tried with the next worker" in await explanation()
        await asyncio.to_thread(harness.cluster.start_ended)
        await eventually(is_confined, "the confinement")
        members = " ".join((await cli(harness, "m1", "members")).stderr.split())
        for shown in (members, await explanation(), await asyncio.to_thread(live_page, harness)):
            assert f"partition {FATAL} is confined" in shown
            assert f"parti move {FATAL}" in shown
        assert await harness.metric(target, "parti_partition_confined", partition=str(FATAL)) == 1
        with pytest.raises(parti.NotExecuted, match="confined"):
            await client.send(partition=FATAL, timeout=60)

        (harness.notes / "fatal").unlink()
        await harness.move(FATAL, other := "m1" if target == "m2" else "m2", "m1")
        await harness.wait_owner(FATAL, other, "m1")
        assert (await client.send(partition=FATAL, timeout=60)).payload == b"ok"
        assert not (await harness.status(target)).suspects
        assert (harness.notes / "deaths").read_text().split() == ["died", "died"]
