"""Streamed replies between real processes."""

import asyncio
import signal
import sys
from contextlib import ExitStack
from pathlib import Path

import pytest

from parti_cli.dev.cluster import DevCluster
from parti_cli.dev.launching import application_environment
from parti_cli.dev.processes import send_signal, spawn, wait_ended
from tests.manual.pages import DOCS
from tests.manual.terminal import follow
from tests.process.ports import claimed_base_port
from tests.programs import program

pytestmark = pytest.mark.process

WORKER = """
import asyncio, parti

async def handle(message):
    yield message.payload
    await asyncio.Event().wait()

parti.Worker(handle).run_forever()
"""


@pytest.mark.external
def test_the_page_prints_what_it_shows(tmp_path: Path) -> None:
    program("curl")
    with DevCluster(tmp_path / ".parti" / "dev"):  # stops the cluster if a step fails
        follow(DOCS / "build/streaming.md", tmp_path)


@pytest.mark.external
async def test_curl_shows_a_chunk_at_once_and_a_killed_owner_gives_no_clean_end(
    tmp_path: Path,
) -> None:
    program("curl")
    (tmp_path / "worker.py").write_text(WORKER)
    worker = [sys.executable, str(tmp_path / "worker.py")]
    with (
        claimed_base_port() as port,
        DevCluster(tmp_path / "cluster") as cluster,
        ExitStack() as stack,
    ):
        await asyncio.to_thread(cluster.up, 2, partitions=1, base_port=port)
        origin, log = cluster.addresses("m1"), tmp_path / "worker.log"
        environment = application_environment(cluster.member("m2"))  # so only m2 owns anything
        process = spawn(worker, log=log, environment=environment)
        stack.callback(wait_ended, process, 30)
        stack.callback(send_signal, process, signal.SIGKILL)
        async with asyncio.timeout(90):
            url = f"http://{origin.http}/v1/stream?partition=0&timeout_ms=60000&idempotent"
            curl = await asyncio.create_subprocess_exec(
                "curl", "-sN", "--noproxy", "*", url, "-d", "first", stdout=asyncio.subprocess.PIPE
            )
            assert await curl.stdout.readuntil(b"\n\n") == b'data: {"data":"first"}\n\n'
            await asyncio.to_thread(cluster.kill, "m2")
            rest, _ = await curl.communicate()
    assert b"event: end" not in rest
    assert b"event: error" in rest
    assert b'"executed":"UNKNOWN"' in rest
