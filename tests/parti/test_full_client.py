"""`send_many` in a client that has reached its limit of pending messages."""

import asyncio

import pytest

from parti import Client, Message, NotExecuted, Outgoing, PartiError, Reason, Reply, Worker
from parti import _limits as limits
from parti.testing import FakeSidecar
from tests.parti.client_helpers import Counting, Eventually, echo


async def test_send_many_waits_when_its_messages_fill_the_client(
    sidecar: FakeSidecar, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "UNSETTLED_BYTES_MAX", 100_000)
    messages = [Outgoing(partition=n % 8, payload=bytes(10_000)) for n in range(100)]
    async with Worker(echo, sidecar.address), Client(sidecar.address) as client:
        outcomes = await asyncio.gather(client.send_many(messages), client.send_many(messages))
    assert all(isinstance(one, Reply) for many in outcomes for one in many)


async def test_send_many_leaves_room_for_single_messages_and_ends_in_time(
    sidecar: FakeSidecar, monkeypatch: pytest.MonkeyPatch, eventually: Eventually
) -> None:
    monkeypatch.setattr(limits, "UNSETTLED_ITEMS_MAX", 80)
    slow = Counting()
    async with Worker(slow, sidecar.address), Client(sidecar.address) as client:
        many = [Outgoing(partition=n % 8) for n in range(200)]
        sending = asyncio.create_task(client.send_many(many, timeout=0.5))
        await eventually(lambda: client.counts.unsettled == 70)
        single = asyncio.create_task(client.send(partition=0))
        outcomes = await sending
        slow.go.set()
        assert (await single).payload == b""
    reasons = [one.reason for one in outcomes if isinstance(one, PartiError)]
    assert reasons == [Reason.DEADLINE_EXCEEDED] * 200


async def test_in_a_client_that_others_have_filled_a_slow_partition_holds_up_no_other(
    sidecar: FakeSidecar, monkeypatch: pytest.MonkeyPatch, eventually: Eventually
) -> None:
    monkeypatch.setattr(limits, "UNSETTLED_BYTES_MAX", 100_000)
    slow = Counting()
    handled: list[int] = []

    async def handle(message: Message) -> bytes:
        if message.partition == 1:
            return await slow(message)
        handled.append(message.partition)
        return b""

    async with Worker(handle, sidecar.address), Client(sidecar.address) as client:
        filling = asyncio.create_task(client.send(partition=1, payload=bytes(80_000)))
        await asyncio.sleep(0)
        messages = [Outgoing(partition=n, payload=bytes(1_000)) for n in range(1, 8)] * 4
        sending = asyncio.create_task(client.send_many(messages, timeout=5))
        await eventually(lambda: len(handled) == 24)
        slow.go.set()
        assert all(isinstance(one, Reply) for one in await sending)
        await filling


async def test_send_many_times_out_if_other_callers_keep_the_client_full(
    sidecar: FakeSidecar, monkeypatch: pytest.MonkeyPatch, eventually: Eventually
) -> None:
    monkeypatch.setattr(limits, "UNSETTLED_ITEMS_MAX", 8)
    slow = Counting()
    async with Worker(slow, sidecar.address), Client(sidecar.address) as client:
        others = [asyncio.create_task(client.send(partition=n)) for n in range(7)]
        await eventually(lambda: client.counts.unsettled == 7)
        async with asyncio.timeout(5):
            outcomes = await client.send_many([Outgoing(partition=7)] * 3, timeout=0.1)
        slow.go.set()
        await asyncio.gather(*others)
    assert [type(one) for one in outcomes] == [NotExecuted] * 3
    assert {one.reason for one in outcomes if isinstance(one, PartiError)} == {
        Reason.DEADLINE_EXCEEDED
    }


@pytest.mark.parametrize("limit", [1, 5])
async def test_send_many_keeps_its_limit_of_messages_in_flight(sidecar, limit):
    def messages():
        for n in range(30):
            in_flight.append(client.counts.unsettled)
            yield Outgoing(partition=n % 8, payload=bytes([n]))

    in_flight = []
    async with Worker(echo, sidecar.address), Client(sidecar.address) as client:
        outcomes = await client.send_many(messages(), limit=limit)
    assert [each.payload for each in outcomes] == [bytes([n]) for n in range(30)]
    assert max(in_flight) == limit


async def test_messages_behind_the_limit_are_not_executed_at_the_deadline(sidecar):
    slow = Counting()
    async with Worker(slow, sidecar.address), Client(sidecar.address) as client:
        outcomes = await client.send_many([Outgoing(partition=0)] * 500, timeout=0.1, limit=1)
        slow.go.set()
        with pytest.raises(ValueError, match="not 0"):
            await client.send_many([], limit=0)
    assert len(outcomes) == 500
    assert isinstance(outcomes[-1], NotExecuted)
    assert "limit of 1" in str(outcomes[-1])
