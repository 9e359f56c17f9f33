"""Requests that were refused take no memory afterwards."""

import asyncio
from pathlib import Path

import grpc
import grpc.aio
import pytest

from parti_proto import app_pb2, kv_pb2, kv_pb2_grpc
from tests.parti_sidecar.sidecar_process import sidecar
from tests.process.limits.memory import peak_bytes

pytestmark = [pytest.mark.process, pytest.mark.timeout(120)]


async def test_a_caller_that_repeats_a_refused_request_does_not_fill_the_memory(
    tmp_path: Path,
) -> None:
    request = kv_pb2.KvPutRequest(key=b"key", value=bytes(2 << 20))
    with sidecar(tmp_path / "m", "--bootstrap") as running:
        async with grpc.aio.insecure_channel(running.addresses()["app"]) as channel:
            kv = kv_pb2_grpc.KVStub(channel)  # type: ignore[no-untyped-call]
            for _ in range(100):
                call = kv.Put(request, timeout=30, wait_for_ready=True)
                assert await call.code() is grpc.StatusCode.RESOURCE_EXHAUSTED
                assert str(2 << 20) in await call.details(), "the sidecar has read the whole value"
        assert peak_bytes(running.process.pid) < 256 << 20


@pytest.mark.parametrize("is_stream", [False, True])
async def test_oversized_requests_of_many_connections_are_refused_within_the_memory(
    tmp_path, is_stream
):
    payload, own = bytes(50 << 20), [("grpc.use_local_subchannel_pool", 1)]
    frame = app_pb2.SendFrame(id=[1], partition=[0], payload=[payload])
    request = (
        frame if is_stream else app_pb2.SendRequest(key=b"a", payload=payload)
    ).SerializeToString()
    answered = asyncio.Barrier(16)

    async def refusal(address):
        async with grpc.aio.insecure_channel(address, own) as channel:
            path = "/parti.v1.Router/" + ("SendStream" if is_stream else "Send")
            call = channel.stream_stream(path)(timeout=90, wait_for_ready=True)
            await call.write(request)
            text = str(
                [await call.read(), await call.read()] if is_stream else await call.details()
            )
            await answered.wait()  # an open stream must not keep its frame
            return text

    with sidecar(tmp_path / "m", "--bootstrap") as running:
        address = running.addresses()["app"]
        texts = await asyncio.gather(*(refusal(address) for _ in range(answered.parties)))
        assert all(str(len(payload)) in text for text in texts), texts
        assert peak_bytes(running.process.pid) < 448 << 20
