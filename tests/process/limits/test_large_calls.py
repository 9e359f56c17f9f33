"""Many gRPC calls with values of 1 MB fit into the memory that the docs recommend."""

import asyncio
from collections.abc import AsyncIterator, Iterator
from pathlib import Path
from typing import Any

import grpc
import grpc.aio
import pytest

from parti_proto import app_pb2, app_pb2_grpc, kv_pb2, kv_pb2_grpc
from tests.parti_sidecar.sidecar_process import Sidecar, sidecar
from tests.process.limits.memory import peak_bytes

pytestmark = [pytest.mark.process, pytest.mark.timeout(240)]

MEMORY_BYTES_MAX = 256 << 20
VALUE = bytes(1_000_000)
PUT = kv_pb2.KvPutRequest(key=b"key", value=VALUE)
TIMEOUT_S = 120
KV: Any = kv_pb2_grpc.KVStub
ROUTER: Any = app_pb2_grpc.RouterStub


@pytest.fixture
def running(tmp_path: Path) -> Iterator[Sidecar]:
    # Keep the log small: it has its own limit, which is not measured here.
    small = ("--snapshot-every-bytes", "8388608", "--parked-age-ms-max", "2500")
    with sidecar(tmp_path / "m", "--bootstrap", *small) as started:
        started.until(lambda: started.get("/readyz")[0] == 200)
        yield started


@pytest.fixture
async def prompt(running: Sidecar) -> AsyncIterator[grpc.aio.Channel]:
    async with grpc.aio.insecure_channel(running.addresses()["app"]) as channel:
        yield channel


@pytest.fixture
async def late(running: Sidecar) -> AsyncIterator[grpc.aio.Channel]:
    """A separate channel that does not read ahead."""
    options = [("grpc.http2.bdp_probe", 0)]
    async with grpc.aio.insecure_channel(running.addresses()["app"], options) as channel:
        yield channel


async def test_a_burst_of_large_writes_waits(running: Sidecar, prompt: grpc.aio.Channel) -> None:
    calls = [KV(prompt).Put(PUT, timeout=TIMEOUT_S) for _ in range(200)]
    assert {await call.code() for call in calls} == {grpc.StatusCode.OK}
    assert peak_bytes(running.process.pid) < MEMORY_BYTES_MAX


async def test_a_burst_of_large_messages_fits(running: Sidecar, prompt: grpc.aio.Channel) -> None:
    send = ROUTER(prompt).Send
    requests = (app_pb2.SendRequest(key=b"%d" % number, payload=VALUE) for number in range(400))
    calls = [send(request, timeout=TIMEOUT_S) for request in requests]
    assert grpc.StatusCode.OK not in {await call.code() for call in calls}, "there is no worker"
    assert peak_bytes(running.process.pid) < MEMORY_BYTES_MAX


@pytest.mark.parametrize(
    ("method", "asked"),
    [
        ("Get", kv_pb2.KvGetRequest(key=b"key")),
        ("Range", kv_pb2.KvRangeRequest()),
        ("Watch", kv_pb2.KvWatchRequest(after=0)),
        ("WatchLock", kv_pb2.KvWatchLockRequest(name=b"lock")),
    ],
)
async def test_unread_replies_fit_and_do_not_starve_other_clients(
    running: Sidecar, prompt: grpc.aio.Channel, late: grpc.aio.Channel, method: str, asked: Any
) -> None:
    kv = KV(prompt)
    await kv.Put(PUT, timeout=TIMEOUT_S)
    opened = await kv.OpenSession(kv_pb2.KvOpenSessionRequest(nonce=1, ttl_ms=600_000))
    once = kv_pb2.KvOnce(session=opened.session, seq=1)
    await kv.Lock(kv_pb2.KvLockRequest(name=b"lock", value=VALUE, once=once))

    def begin(channel: grpc.aio.Channel) -> Any:
        return channel.unary_stream(f"/parti.v1.KV/{method}")(asked.SerializeToString())

    async def read_value(call: Any) -> None:
        while VALUE not in await call.read():
            pass

    unread = [begin(late) for _ in range(200)]
    begun = f'parti_rpc_requests_total{{rpc="KV.{method}"}} 200'
    await asyncio.to_thread(running.until, lambda: begun in running.get("/metrics")[1])
    reading = [begin(prompt) for _ in range(3)]
    await asyncio.gather(*map(read_value, reading))
    assert peak_bytes(running.process.pid) < MEMORY_BYTES_MAX
    for call in (*unread, *reading):
        call.cancel()


async def test_throttled_watches_lose_no_change(late: grpc.aio.Channel) -> None:
    kv = KV(late)
    written = [(await kv.Put(PUT, timeout=TIMEOUT_S)).revision for _ in range(5)]

    async def revisions() -> list[int]:
        call = kv.Watch(kv_pb2.KvWatchRequest(after=0), timeout=TIMEOUT_S)
        seen: list[int] = []
        while written[-1] not in seen:
            seen += (change.revision for change in (await call.read()).changes)
        call.cancel()
        return seen

    assert await asyncio.gather(*(revisions() for _ in range(30))) == [written] * 30
