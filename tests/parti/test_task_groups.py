"""A handler's changes to its task do not affect the next message."""

import asyncio

import pytest

import parti
from parti.testing import FakeSidecar


async def test_a_failed_task_group_does_not_stop_a_later_message(sidecar: FakeSidecar) -> None:
    async def fail() -> None:
        raise ConnectionError

    async def handle(message: parti.Message) -> None:
        if message.payload == b"ExceptionGroup":
            async with asyncio.TaskGroup() as group:
                group.create_task(fail())
        if message.payload == b"TimeoutError":
            async with asyncio.timeout(0):
                await asyncio.Event().wait()
        raise asyncio.CancelledError

    worker = parti.Worker(handle, sidecar.address, drain_timeout=5)
    async with worker, parti.Client(sidecar.address) as client:
        for error in ("ExceptionGroup", "TimeoutError", "CancelledError"):
            with pytest.raises(parti.HandlerFailed, match=error):
                await client.send(key="a", payload=error)
