"""Direct messages run in the partition of their key's records, whatever hash the broker uses."""

import asyncio
import re
from typing import Any

import pytest

import parti
from parti.feeds import Feed, FeedMessage, SourceError
from parti.feeds._hashes import fnv1a
from parti.nats import NatsStream
from parti.testing import FakeSidecar
from tests.feeds.memory import Memory, Seen
from tests.process.ports import HOST, claimed_base_port


class Foreign(Memory):
    name = "foreign"

    def hash_of(self, key: bytes) -> int:
        return fnv1a(key.decode().encode())


APART = next(
    key for key in "abcdefgh" if Foreign(4).partition_of(key) != parti.partition_of(key, 4)
)


async def test_a_message_is_refused_where_the_records_of_its_key_do_not_run() -> None:
    seen = Seen()
    async with FakeSidecar(partitions=4) as sidecar, parti.Client(sidecar.address) as client:
        async with parti.Worker(seen, sidecar.address, sources=[Foreign(4)]):
            with pytest.raises(parti.NotExecuted, match=r"use source\.send\(\)") as raised:
                await client.send(key=APART)
            assert raised.value.partitions == 4
            assert re.search(r"runs this key in partition \d+ of 4", str(raised.value)), "for 0.2"
            with pytest.raises(parti.NotExecuted, match="cannot hash this key"):
                await client.send(key=b"\xff")
            await client.send(partition=0, payload="no key")
        separate = Feed(Foreign(4), separate_keys=True)
        async with parti.Worker(seen, sidecar.address, sources=[separate, Memory(4)]):
            await client.send(key=APART, payload="another thing")
    assert seen.texts == ["no key", "another thing"]


@pytest.mark.slow_cases
@pytest.mark.parametrize("concurrency", ["partition", "key"])
async def test_source_send_reaches_the_partition_of_the_records_across_splits(
    concurrency: Any, fenced: Seen
) -> None:
    source, seen = Foreign(2), fenced if concurrency == "partition" else Seen()
    steps: dict[str, list[str]] = {key: [] for key in ("a", "b", "c", "50% Zoë")}

    async def handle(message: parti.Message) -> None:
        steps[message.key.decode()].append("in")
        await asyncio.sleep(0.002)
        steps[message.key.decode()].append("out")
        if isinstance(message, FeedMessage):
            await seen(message)
        else:
            assert message.headers == {"own": "header"}

    async def both(key: str) -> None:
        for number in range(30):
            source.add(key, number)
            await source.send(client, key, headers={"own": "header"})

    async def splits() -> None:
        for count in (4, 16):
            await seen.wait(4 * count)
            await sidecar.split(count)

    async with (
        FakeSidecar(partitions=2) as sidecar,
        parti.Worker(handle, sidecar.address, sources=[seen.feed(source)], concurrency=concurrency),
        parti.Client(sidecar.address) as client,
    ):
        await sidecar.wait_started()
        await asyncio.gather(splits(), *map(both, steps))
        await seen.wait(30 * len(steps))
    assert steps == {key: ["in", "out"] * 60 for key in steps}
    assert seen.by_key() == {key: list(range(30)) for key in steps}


async def test_feeds_with_different_hashes_are_refused(sidecar: FakeSidecar) -> None:
    with pytest.raises(SourceError, match="log and foreign use different hashes"):
        await parti.Worker(Seen(), sidecar.address, sources=[Memory(), Foreign()]).run()


async def test_a_key_waits_until_the_hash_of_a_stream_is_known(sidecar: FakeSidecar) -> None:
    with claimed_base_port() as port:  # nothing listens there
        unknown, given = (NatsStream("S", f"{HOST}:{port}", key_hash=one) for one in (None, "xxh3"))
        async with parti.Client(sidecar.address, retry=False) as client:
            await client.ready()
            async with parti.Worker(Seen(), sidecar.address, sources=[unknown]):
                with pytest.raises(parti.NotExecuted, match="cannot tell yet") as raised:
                    await client.send(key="a")
                assert raised.value.retryable
            async with parti.Worker(Seen(), sidecar.address, sources=[given]):
                await client.send(key="a")
