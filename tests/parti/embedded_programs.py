"""Run a program as a process beside a fake sidecar."""

import asyncio
import contextlib
import sys
from collections.abc import AsyncIterator

import pytest

from parti import Message, Worker
from parti.testing import FakeSidecar
from parti_cli.dev.launching import import_path_environment

WAIT_S = 40.0


async def answer(message: Message) -> bytes:
    if message.payload == b"slow":
        await asyncio.sleep(0.5)
    if message.payload == b"never":
        await asyncio.Event().wait()
    return message.payload


@pytest.fixture
async def address() -> AsyncIterator[str]:
    async with (
        FakeSidecar(partitions=4) as sidecar,
        Worker(answer, sidecar.address, drain_timeout=0.1),
    ):
        await sidecar.wait_started()
        yield sidecar.address


async def run(script: str, address: str, *arguments: str) -> str:
    """Run a program that must exit by itself without a traceback; return its output."""
    process = await asyncio.create_subprocess_exec(
        *(sys.executable, "-c", script, *arguments),
        env=import_path_environment() | {"PARTI_ADDRESS": address},
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.PIPE,
    )
    try:
        async with asyncio.timeout(WAIT_S):
            printed, complaints = await process.communicate()
    finally:
        with contextlib.suppress(ProcessLookupError):
            process.kill()
    assert process.returncode == 0, complaints.decode()
    assert b"Traceback" not in complaints, complaints.decode()
    return printed.decode()
