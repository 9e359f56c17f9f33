"""`/handlerz?frozen=true` fails for as long as a dropped worker stays frozen, and no longer."""

import asyncio
from pathlib import Path

import pytest

from parti_cli.dev.cluster import Part
from parti_operator.admin_messages import sidecar_seen
from tests.process.harness import running_cluster
from tests.process.http_workers.servers import ask
from tests.support.sdks import go_worker_app
from tests.support.waiting import eventually

pytestmark = [pytest.mark.process, pytest.mark.timeout(180)]
GO = [pytest.mark.external, pytest.mark.long]


@pytest.mark.parametrize(
    "kind", ["python", pytest.param("go", marks=GO), pytest.param("go over gRPC", marks=GO)]
)
async def test_the_probe_passes_once_the_worker_has_woken_or_exited(tmp_path, monkeypatch, kind):
    worker = [] if kind == "python" else go_worker_app(Path(__file__).with_name("loading_go"))
    if kind == "go over gRPC":
        monkeypatch.setenv("PARTI_GRPC_ONLY", "1")
    silence = ("--worker-silence-ms", "2000")
    async with running_cluster(tmp_path, 1, worker=worker, arguments=silence) as harness:

        async def status_of(target):
            return (
                await asyncio.to_thread(ask, harness.cluster.addresses("m1").http, target)
            ).status

        async def fails():
            return await status_of("/handlerz?frozen=true") == 503

        async def passes():
            return await status_of("/handlerz?frozen=true") == 200

        async def is_attached():
            return (await harness.status("m1")).worker_attached

        harness.pause("m1", Part.WORKER)
        await eventually(fails, "the probe fails")
        assert await status_of("/handlerz") == 200
        assert await status_of("/handlerz?key=1&key=2") == 200
        assert sidecar_seen(await harness.status("m1")).worker_history.frozen
        harness.resume("m1", Part.WORKER)
        await eventually(is_attached, "the worker attaches again")
        await eventually(passes, "the probe passes")

        harness.pause("m1", Part.WORKER)
        await eventually(fails, "the probe fails again")
        await harness.kill("m1", part=Part.WORKER)
        await eventually(passes, "the probe passes without a worker")
        history = sidecar_seen(await harness.status("m1")).worker_history
        assert (history.lost, history.frozen) == (True, False)
