"""The pauses before a client or a worker opens its stream again."""

import asyncio

import pytest

import parti
from parti import _limits as limits
from parti._transport.reconnect import StreamBackoff
from parti_common.net.backoff import Schedule
from tests.support.waiting import until


@pytest.fixture
def steps(monkeypatch) -> list[int]:
    """Record each pause as the number of failures that it is computed from, and skip it."""
    seen = []
    monkeypatch.setattr(Schedule, "pause_s", lambda _, failures: seen.append(failures) or 0)
    monkeypatch.setattr(limits, "STABLE_MS", 3_600_000)
    return seen


async def test_a_client_backs_off_while_its_streams_end_soon(sidecar, steps, caplog) -> None:
    async with parti.Client(sidecar.address) as client:
        for count in (1, 2, 3):
            await client.ready()
            sidecar.drop_clients()
            await until(lambda count=count: len(steps) >= count)
    assert steps == [0, 1, 2]
    assert caplog.text.count("the stream to the sidecar is down") == 3


async def test_a_worker_backs_off_while_its_streams_end_soon(sidecar, steps, caplog) -> None:
    async def handle(_message: parti.Message) -> None:
        await asyncio.sleep(0)

    async with parti.Worker(handle, sidecar.address) as worker:
        await worker.ready()
        for count in (1, 2, 3):
            sidecar.drop_worker()
            await until(lambda count=count: worker.counts.attaches > count)
    assert steps == [0, 1, 2]
    assert caplog.text.count("detached from the sidecar") == 3


def test_a_stream_that_has_lasted_resets_the_pause(steps, monkeypatch) -> None:
    backoff = StreamBackoff()
    for stable_ms in (3_600_000, 3_600_000, 0):
        monkeypatch.setattr(limits, "STABLE_MS", stable_ms)
        backoff.welcomed()
        backoff.next_s()
    assert steps == [0, 1, 0]


def test_a_past_outage_does_not_delay_the_next_reconnection(steps) -> None:
    backoff, firsts = StreamBackoff(), []
    for is_welcomed in (False, False, False, True):
        if is_welcomed:
            backoff.welcomed()
        backoff.next_s()
        firsts.append(backoff.is_first)
    assert (steps, firsts) == ([0, 1, 2, 0], [True, False, False, True])
