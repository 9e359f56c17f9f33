"""The SDK works in a test that has set the date, as freezegun and time-machine do."""

from __future__ import annotations

import asyncio
import time
from types import SimpleNamespace

import pytest

from parti import Client, Entity, NotExecuted, Reason, Worker
from parti.entities.testing import Sandbox
from parti_sidecar.kv_api import service
from tests.parti import real_sidecar

pytestmark = pytest.mark.slow_cases
REAL_TIME = SimpleNamespace(time=time.time)


@pytest.fixture(params=[-400, 400], ids=["past", "future"], autouse=True)
def _frozen_date(request, monkeypatch):
    now_s, read_clock = time.time() + request.param * 86_400, time.clock_gettime
    monkeypatch.setattr(time, "time", lambda: now_s)
    monkeypatch.setattr(
        time, "clock_gettime", lambda x: now_s if x == time.CLOCK_REALTIME else read_clock(x)
    )


class Counter(Entity):
    count: int = 0

    async def add(self) -> int:
        self.count += 1
        return self.count


async def test_messages_the_store_and_locks_work(sidecar):
    async with Worker(lambda _: b"hi", sidecar.address), Client(sidecar.address) as client:
        assert (await client.send(key="k", timeout=10)).payload == b"hi"
        assert (await client.locate(partition=1)).partition == 1
        await client.kv.put("k", "v", timeout=10)
        assert (await client.kv.get("k", stale=True)).value == b"v"
        async with client.lock("l") as lock:
            assert lock.held


async def test_entities_work():
    async with Sandbox(Counter) as box:
        assert await box.entity(Counter, "k").add() == 1


async def test_a_call_still_times_out(sidecar):
    await sidecar.stop()
    async with Client(sidecar.address) as client, asyncio.timeout(10):
        with pytest.raises(NotExecuted) as caught:
            await client.locate(partition=1, timeout=0.05)
    assert caught.value.reason is Reason.DEADLINE_EXCEEDED


async def test_timeouts_hold_if_grpc_keeps_the_real_date(sidecar, monkeypatch):
    monkeypatch.setattr("grpc.aio._utils.time", REAL_TIME)  # as freezegun's ignore=["grpc"] does
    async with Client(sidecar.address) as client, asyncio.timeout(10):
        assert (await client.locate(partition=1)).partition == 1
        await sidecar.stop()
        with pytest.raises(NotExecuted):
            await client.locate(partition=1, timeout=0.05)


async def test_the_sidecar_gets_the_callers_deadline(monkeypatch):
    timeouts_ms, convert = [], service.timeout_ms_of

    def recorded(remaining_s):
        timeouts_ms.append(convert(remaining_s))
        return timeouts_ms[-1]

    monkeypatch.setattr(service, "timeout_ms_of", recorded)
    async with real_sidecar.sidecar(monkeypatch) as real, Client(real.address) as client:
        await client.kv.page(timeout=200)
    assert 170_000 < timeouts_ms[0] < 205_000  # gRPC rounds a timeout up
