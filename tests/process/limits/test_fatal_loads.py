"""A partition whose load kills its worker is named, and the manual's guard stops it."""

import asyncio
import sys
from pathlib import Path

import pytest

import parti
from parti_operator.admin_messages import sidecar_seen
from tests.manual.pages import ROOT, blocks
from tests.process.harness import running_cluster
from tests.process.http_workers.servers import PARTITIONS, serving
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


@long
@pytest.mark.alone
async def test_the_guard_of_the_manual_allows_two_deaths_and_a_retry(tmp_path):
    _, guard, usage = blocks(ROOT / "docs/run/unhealthy-pods.md", "python")
    (tmp_path / "guard.py").write_text(guard)
    (tmp_path / "serving.py").write_text(usage)
    # A restart takes longer than the grace period, so the partition goes from pod to pod.
    loop = ["sh", "-c", 'while :; do "$@"; sleep 1; done', "sh"]
    arguments = (*PATIENT, "--worker-grace-ms", "500")
    worker = [*loop, *WORKER, "guarded", str(tmp_path)]
    async with (
        running_cluster(
            tmp_path, 3, partitions=PARTITIONS, worker=worker, arguments=arguments
        ) as harness,
        parti.Client(harness.cluster.addresses("m1").app) as client,
    ):
        await client.send(partition=FATAL, timeout=60)
        (tmp_path / "fatal").write_text("starting")
        await harness.move(FATAL, await other_than_owner(harness), "m1")

        async def is_rejected_everywhere():
            statuses = await asyncio.gather(*map(harness.status, ("m1", "m2", "m3")))
            errors = [trouble.error for status in statuses for trouble in status.troubles]
            return sum(f"delete loading/any/{FATAL} to retry" in error for error in errors) == 3

        await eventually(is_rejected_everywhere, "every worker rejects the partition")
        for partition in set(range(PARTITIONS)) - {FATAL}:
            assert (await client.send(partition=partition, timeout=60)).payload == b"ok"
        with pytest.raises(parti.PartiError):
            await client.send(partition=FATAL, timeout=1)

        (tmp_path / "fatal").unlink()
        await client.kv.delete(f"loading/any/{FATAL}")
        assert (await client.send(partition=FATAL, timeout=60)).payload == b"ok"
        assert (tmp_path / "deaths").read_text().split() == ["died", "died"]
