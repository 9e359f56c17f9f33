"""A worker may pause for a while. The error and the log tell a longer silence from a death."""

import asyncio
import sys
from pathlib import Path

import pytest

import parti
from parti_cli.dev.cluster import Part
from parti_cli.dev.settings import sidecar_flags
from tests.process.harness import running_cluster

pytestmark = [pytest.mark.process, pytest.mark.timeout(120)]

WORKER = [sys.executable, str(Path(__file__).with_name("pausing_worker.py"))]


@pytest.mark.parametrize(
    ("arguments", "blocked_s", "stops_s"),
    [
        pytest.param([], 4.5, [], id="blocking handler"),
        pytest.param([], 0, [3.5, 3.5, 3.5], id="throttled", marks=pytest.mark.long),
        pytest.param(sidecar_flags([]), 0, [10], id="dev breakpoint", marks=pytest.mark.long),
    ],
)
async def test_a_worker_that_pauses_keeps_its_partitions(tmp_path, arguments, blocked_s, stops_s):
    async with (
        running_cluster(tmp_path, 1, worker=WORKER, arguments=arguments) as harness,
        parti.Client(harness.cluster.addresses("m1").app) as client,
    ):
        epochs = [each.epoch for each in await harness.table("m1")]
        calls = [await client.send(key="a", payload=str(blocked_s))]
        for stop_s in stops_s:
            harness.pause("m1", Part.WORKER)
            call = asyncio.ensure_future(client.send(key="a", payload="0"))
            await asyncio.sleep(stop_s)
            harness.resume("m1", Part.WORKER)
            calls.append(await call)
        assert len({each.epoch for each in calls}) == 1
        assert [each.epoch for each in await harness.table("m1")] == epochs


@pytest.mark.parametrize("idempotent", [False, pytest.param(True, marks=pytest.mark.long)])
async def test_a_pause_that_is_too_long_names_the_setting(tmp_path, idempotent):
    silence = ("--worker-silence-ms", "2000")
    async with (
        running_cluster(tmp_path, 1, worker=WORKER, arguments=silence) as harness,
        parti.Client(harness.cluster.addresses("m1").app) as client,
    ):
        with pytest.raises(parti.UnknownOutcome, match="worker_silence_ms") as raised:
            await client.send(key="a", payload="6", idempotent=idempotent, timeout=60)
        assert raised.value.reason.name == ("HANDLER_FAILED" if idempotent else "WORKER_LOST")
        await harness.wait_log("m1", "the worker was silent with unanswered messages")
        lines = harness.logs().splitlines()
        assert any("worker left" in line and "worker_silence_ms" in line for line in lines)
        assert not any("in_first_call" in line for line in lines)
