"""The error and the log tell a worker that was silent from one that died."""

import sys
from pathlib import Path

import pytest

import parti
from tests.process.harness import running_cluster

pytestmark = [pytest.mark.process, pytest.mark.timeout(120)]

WORKER = [sys.executable, str(Path(__file__).with_name("pausing_worker.py"))]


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
