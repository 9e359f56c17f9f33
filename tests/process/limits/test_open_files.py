"""A sidecar with a low open-file limit, and applications that keep their clients open."""

import asyncio
import resource
import socket
import sys
from collections.abc import Iterator
from contextlib import AsyncExitStack, ExitStack, contextmanager
from pathlib import Path

import pytest

import parti
from parti_common.net.addresses import split_address
from parti_common.net.credentials import load_credentials
from parti_common.net.grpc_transport import Purpose, open_channel
from parti_proto import admin_pb2, admin_pb2_grpc
from tests.parti_sidecar.sidecar_process import COMMAND, Sidecar, sidecar
from tests.support.certificates import authority, folder

pytestmark = [pytest.mark.process, pytest.mark.timeout(120)]

SNAPSHOTS = ("--bootstrap", "--partitions", "4", "--snapshot-every-entries", "30")
WRITES = 80  # more than two snapshots


@contextmanager
def limited(data_dir: Path, soft: int, hard: int, *flags: str) -> Iterator[Sidecar]:
    """Start a sidecar with these soft and hard limits on open files."""
    prepare = (
        "import os, resource, sys;"
        f"resource.setrlimit(resource.RLIMIT_NOFILE, ({soft}, {hard}));"
        "os.execv(sys.argv[1], sys.argv[1:])"
    )
    command = (sys.executable, "-c", prepare, *COMMAND)
    with sidecar(data_dir, *SNAPSHOTS, *flags, command=command) as running:
        yield running


async def write(client: parti.Client) -> None:
    async with asyncio.timeout(30):
        for number in range(WRITES):
            await client.kv.put("key", str(number))


async def test_idle_clients_do_not_use_up_the_descriptors_for_storage(tmp_path: Path) -> None:
    """Shells, systemd and container hosts set a soft limit that some hundred clients use up."""
    _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    with limited(tmp_path / "m", 90, hard) as running:
        address = running.addresses()["app"]
        async with AsyncExitStack() as clients:
            writer = await clients.enter_async_context(parti.Client(address))
            await write(writer)
            idle = [await clients.enter_async_context(parti.Client(address)) for _ in range(50)]
            await asyncio.gather(*(each.ready(10) for each in idle), return_exceptions=True)
            try:
                await write(writer)
            finally:
                assert running.process.poll() is None, running.log


async def test_clients_beyond_the_limit_are_refused_with_a_reason_and_counted(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    """With a low hard limit, fewer clients are accepted so that storage keeps its descriptors."""
    with limited(tmp_path / "m", 300, 300) as running:
        address = running.addresses()["app"]
        assert "raise the hard limit" in running.log
        async with AsyncExitStack() as clients:
            writer = await clients.enter_async_context(parti.Client(address))
            await write(writer)
            for _ in range(70):
                await clients.enter_async_context(parti.Client(address))
            async with asyncio.timeout(30):
                while "streams is reached" not in caplog.text:  # noqa: ASYNC110
                    await asyncio.sleep(0.05)
            late = await clients.enter_async_context(parti.Client(address))
            errors = await asyncio.gather(
                late.kv.put("key", "x", timeout=3),
                late.kv.get("key", timeout=3),
                late.send(key="key", payload=b"", timeout=3),
                late.ready(timeout=3),
                return_exceptions=True,
            )
            for error in errors:
                assert isinstance(error, parti.NotExecuted)
                assert "streams is reached" in error.message
            await write(writer)
        assert running.process.poll() is None, running.log
        page = running.get("/metrics")[1]
        assert 'reason="OVERLOADED"' in page


async def test_silent_connections_at_a_tls_port_leave_room_for_disk_and_members(
    tmp_path: Path,
) -> None:
    files = folder(tmp_path / "tls", authority())
    with limited(tmp_path / "m", 300, 300, "--tls-dir", str(files)) as running, ExitStack() as idle:
        addresses = running.addresses()
        async with parti.Client(addresses["app"]) as writer:
            await write(writer)
            tls_address = split_address(addresses["peer"])
            for _ in range(300):
                idle.enter_context(
                    await asyncio.to_thread(socket.create_connection, tls_address, 30)
                )
            await write(writer)
        async with open_channel(addresses["peer"], Purpose.CALLS, load_credentials(files)) as peer:
            ask = admin_pb2_grpc.AdminStub(peer).GetStatus
            await ask(admin_pb2.GetStatusRequest(), timeout=30, wait_for_ready=True)
