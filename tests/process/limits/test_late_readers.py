"""Clients that read their replies late: buffering is bounded, and other clients are not delayed."""

import asyncio
import statistics
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import grpc.aio
import pytest

import parti
from parti_proto import app_pb2
from tests.process.limits.memory import MEMORY_BYTES_MAX, peak_bytes
from tests.process.limits.sidecars import members

pytestmark = [pytest.mark.process, pytest.mark.timeout(240)]

MESSAGES = 500
ANSWER = bytes(1 << 20)
TIMEOUT_MS = 120_000
OPTIONS = [("grpc.max_receive_message_length", 16 << 20)]


async def answer(message: parti.Message) -> bytes:
    return b"small" if message.payload == b"small" else ANSWER


@asynccontextmanager
async def serving(sent_to: str, served_by: str) -> AsyncIterator[parti.Client]:
    """Run a worker, and yield a client that has received a reply from every partition."""
    worker = parti.Worker(answer, address=served_by)
    running = asyncio.create_task(worker.run())
    try:
        async with parti.Client(sent_to) as client:
            for partition in range(4):
                await client.send(partition=partition, payload=b"small", timeout=20)
            yield client
    finally:
        running.cancel()
        await asyncio.wait([running])


async def read_all(call: Any) -> dict[int, app_pb2.ResultFrame]:
    """Read all replies and return the frame of each, by message id."""
    found: dict[int, app_pb2.ResultFrame] = {}
    async with asyncio.timeout(TIMEOUT_MS / 1000):
        while len(found) < MESSAGES:
            frame = await call.read()
            found.update(dict.fromkeys(frame.id, frame))
            assert not frame.errors, frame.errors[0]
            assert all(len(payload) == len(ANSWER) for payload in frame.payload)
    return found


@pytest.mark.parametrize("count", [1, 2], ids=["owned here", "owned by another member"])
async def test_answers_that_are_read_late_take_little_memory_and_all_arrive(
    tmp_path: Path, count: int
) -> None:
    with members(tmp_path, count) as running:
        address = running[0].addresses()["app"]
        async with (
            serving(address, running[-1].addresses()["app"]) as client,
            grpc.aio.insecure_channel(address, options=OPTIONS) as channel,
        ):
            call = channel.stream_stream(
                "/parti.v1.Router/SendStream",
                request_serializer=app_pb2.SendFrame.SerializeToString,
                response_deserializer=app_pb2.ResultFrame.FromString,
            )()
            assert (await call.read()).HasField("welcome")
            ids = range(1, MESSAGES + 1)
            await call.write(
                app_pb2.SendFrame(
                    id=ids,
                    partition=[number % 4 for number in ids],
                    payload=[b"large"] * MESSAGES,
                    timeout_ms=[TIMEOUT_MS] * MESSAGES,
                )
            )
            times_s = []
            until = time.monotonic() + 3
            while time.monotonic() < until:  # others are served meanwhile
                began = time.monotonic()
                await client.send(partition=1, payload=b"small", timeout=30)
                times_s.append(time.monotonic() - began)
            assert max(peak_bytes(each.process.pid) for each in running) < MEMORY_BYTES_MAX
            assert statistics.median(times_s) < 0.25
            assert len(await read_all(call)) == MESSAGES
            assert max(peak_bytes(each.process.pid) for each in running) < MEMORY_BYTES_MAX
