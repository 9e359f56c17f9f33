"""What a worker reports for moves and placement: handler time, charges, and its drain timeout."""

from __future__ import annotations

import asyncio
import math
from typing import Any

import pytest

from parti import Client, Entity, Message, Worker
from parti._serving import lanes, load
from parti.entities.testing import Sandbox
from parti.testing import FakeSidecar
from parti.testing._streams import WorkerStream
from parti_proto import app_pb2
from tests.parti.recording import echo
from tests.support.waiting import until


@pytest.fixture(autouse=True)
def frequent_reports(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(load, "REPORT_EVERY_S", 0.005)


async def test_the_time_of_a_handler_is_reported_while_it_runs_and_only_once(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    clock, begun, finish = [100.0], asyncio.Event(), asyncio.Event()
    monkeypatch.setitem(vars(lanes), "perf_counter", lambda: clock[0])  # works compiled, too

    async def handle(message: Message) -> None:
        if message.partition == 1:
            begun.set()
            await finish.wait()
        clock[0] += 0.5

    async with (
        FakeSidecar(partitions=2) as sidecar,
        Client(sidecar.address) as client,
        Worker(handle, sidecar.address),
    ):
        seconds = sidecar.load.seconds
        running = asyncio.ensure_future(client.send(partition=1, payload=b""))
        await begun.wait()
        clock[0] += 3
        await sidecar.wait_until(lambda: seconds[1] == 3, 10)
        finish.set()
        await running
        clock[0] += 50
        await client.send(partition=0, payload=b"")
        await sidecar.wait_until(lambda: seconds[0] > 0, 10)
    assert seconds == {0: 0.5, 1: 3.5}


@pytest.mark.parametrize(("keys", "expected_s"), [("a" * 20, 3), ("ab" * 10, 6)])
async def test_calls_that_wait_for_their_entity_are_no_load(monkeypatch, keys, expected_s) -> None:
    clock = [100.0]
    for module in (lanes, load):
        monkeypatch.setitem(vars(module), "perf_counter", lambda: clock[0])
    begun, finish = [], asyncio.Event()

    class Room(Entity):
        async def post(self) -> None:
            begun.append(self.key)
            await finish.wait()

    async with Sandbox(Room) as box:
        seconds, running = box.sidecar.load.seconds, box.worker._attachment.runners.callers.running
        calls = asyncio.gather(*(box.entity(Room, key).post() for key in keys))
        await until(lambda: len(running) == len(keys) and set(begun) == set(keys))
        for part in (1 / 3, 2 / 3):
            before_s = sum(seconds.values())
            clock[0] += 3 * part
            await until(lambda before_s=before_s: sum(seconds.values()) > before_s)
        finish.set()
        await calls
    assert sum(seconds.values()) == pytest.approx(expected_s)


async def test_charges_from_the_loop_and_from_threads_are_summed_by_partition() -> None:
    def handle(message: Message) -> None:
        worker.charge(message.partition, len(message.payload))

    async with (
        FakeSidecar(partitions=2) as sidecar,
        Client(sidecar.address) as client,
        Worker(handle, sidecar.address) as worker,
    ):
        worker.charge(0, 0.25)
        await asyncio.gather(*(client.send(partition=1, payload=b"abc") for _ in range(20)))
        await sidecar.wait_until(lambda: sidecar.load.charges[1] >= 60, 10)
    assert sidecar.load.charges == {0: 0.25, 1: 60}


@pytest.mark.parametrize(
    ("partition", "amount", "error", "words"),
    [
        (0, -1, ValueError, "-1"),
        (0, math.nan, ValueError, "nan"),
        (0, 10**400, ValueError, "between 0 and"),
        (0, "3", TypeError, "str"),
        (-1, 1, ValueError, "partition"),
    ],
)
def test_an_invalid_charge_is_refused(
    partition: int, amount: Any, error: type[Exception], words: str
) -> None:
    with pytest.raises(error, match=words):
        Worker(echo, "127.0.0.1:1").charge(partition, amount)


@pytest.mark.parametrize(
    ("drain_ms", "given", "within_ms"),
    [
        (0, {}, 30_000),
        (20_000, {}, 30_000),
        (480_000, {}, 480_000),
        (480_000, {"drain_timeout": 30.0}, 30_000),
        (20_000, {"drain_timeout": None}, 3_600_000),
    ],
)
async def test_the_default_drain_timeout_follows_the_sidecar_and_is_reported(
    drain_ms: int, given: dict[str, Any], within_ms: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    frames: list[app_pb2.WorkerFrame] = []
    received = WorkerStream.received
    monkeypatch.setattr(
        WorkerStream, "received", lambda *each: frames.append(each[1]) or received(*each)
    )
    async with FakeSidecar(partitions=1) as sidecar:
        sidecar._welcome.drain_ms = drain_ms
        async with Worker(echo, sidecar.address, **given):
            await sidecar.wait_started()
    assert [frame.closing_within_ms for frame in frames if frame.closing] == [within_ms]


async def test_a_patient_move_of_the_fake_serves_until_the_running_call_has_ended() -> None:
    finish, epochs = asyncio.Event(), []

    async def handle(message: Message) -> None:
        epochs.append(message.epoch)
        if message.payload == b"long":
            await finish.wait()

    async with (
        FakeSidecar(partitions=1) as sidecar,
        Client(sidecar.address) as client,
        Worker(handle, sidecar.address, concurrency="free"),
    ):
        long = asyncio.ensure_future(client.send(partition=0, payload=b"long"))
        await sidecar.wait_until(lambda: sidecar.running_count == 1, 10)
        move = asyncio.ensure_future(sidecar.move(0, patience=60))
        await client.send(partition=0, payload=b"short")
        finish.set()
        await long
        assert await move == 2
    assert epochs == [1, 1]
