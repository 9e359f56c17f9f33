"""Requests that were refused take no memory afterwards."""

from __future__ import annotations

from pathlib import Path

import grpc
import grpc.aio
import pytest

from parti_proto import kv_pb2, kv_pb2_grpc
from tests.parti_sidecar.test_main_serving import sidecar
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
