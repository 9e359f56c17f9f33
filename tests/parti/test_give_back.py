"""What a handler knows of its partition and cluster, and messages that it gives back."""

import asyncio
import pickle

import pytest

import parti
from parti.testing import FakeSidecar
from parti_shard import keys


async def test_a_message_that_is_given_back_keeps_its_place(sidecar: FakeSidecar) -> None:
    seen: list[bytes] = []

    def handle(message: parti.Message) -> None:
        seen.append(message.payload)
        if len(seen) < 3:
            raise parti.GiveBack(after=0)

    async with (
        parti.Worker(handle, sidecar.address) as worker,
        parti.Client(sidecar.address) as client,
    ):
        await asyncio.gather(*(client.send(partition=0, payload=one) for one in "ab"))
    assert seen == [b"a", b"a", b"a", b"b"]
    assert (worker.counts.given_back, worker.counts.handler_failures) == (2, 0)


async def test_a_pause_past_the_deadline_gives_not_executed_with_the_reason(
    sidecar: FakeSidecar,
) -> None:
    async def handle(message: parti.Message) -> None:
        raise parti.GiveBack("the database is away", after=60)

    async with parti.Worker(handle, sidecar.address), parti.Client(sidecar.address) as client:
        with pytest.raises(parti.NotExecuted, match="the database is away"):
            await client.send(partition=0)


@pytest.mark.parametrize("waits", [True, False])
async def test_a_move_carries_a_returned_message_to_the_next_epoch(
    sidecar: FakeSidecar, *, waits: bool
) -> None:
    arrived = asyncio.Event()

    async def handle(message: parti.Message) -> None:
        assert not message.ending
        if message.epoch == 1:
            arrived.set()
            if waits:
                await message.until_ending()
                assert pickle.loads(pickle.dumps(message)).ending
            raise parti.GiveBack(after=600)

    async with (
        parti.Worker(handle, sidecar.address),
        parti.Client(sidecar.address, retry=False) as client,
    ):
        sent = asyncio.ensure_future(client.send(partition=0, timeout=3600))
        await arrived.wait()
        await sidecar.move(0)
        assert (await sent).epoch == 2


async def test_the_first_callback_knows_the_cluster(sidecar: FakeSidecar) -> None:
    seen = set()

    async def assigned(partition: int, epoch: int) -> None:
        seen.add((worker.cluster_id, worker.partition_count))

    worker = parti.Worker(lambda _: None, sidecar.address, on_assigned=assigned)
    async with worker:
        await sidecar.wait_started()
    assert seen == {("fake", 8)}


async def test_keys_are_hashed_as_in_a_cluster(sidecar: FakeSidecar) -> None:
    for key in (f"café-{number}" for number in range(100)):
        real = keys.partition_of(key.encode(), 8)
        assert parti.partition_of(key, 8) == sidecar.partition_of(key) == real
