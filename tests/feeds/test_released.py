"""Today's worker continues from the positions of each release, in every broker."""

import asyncio
from subprocess import PIPE

import pytest

import parti
from parti.feeds import Feed
from parti.testing import FakeSidecar
from tests.feeds.memory import Seen, checkpoints, stored
from tests.feeds.servers import KINDS, START_S
from tests.released.programs import LAST_VERSION, released
from tests.released.record_feeds import archived_broker

pytestmark = [pytest.mark.process, pytest.mark.external]


@pytest.mark.timeout(400)
@pytest.mark.parametrize("kind", KINDS)
async def test_archived_positions_skip_and_repeat_nothing(kind, tmp_path):
    with archived_broker(kind, tmp_path) as (broker, positions):
        assert f"v{LAST_VERSION.replace('.', '_')}" in positions
        for name, (after_a_crash, after_a_stop) in positions.items():
            async with broker.source(name) as publisher:
                await publisher.publish("a", "3")
            for keys in (after_a_crash, after_a_stop):
                seen, feed = Seen(), Feed(broker.source(name), on_gap="stop")
                async with (
                    FakeSidecar(partitions=1) as sidecar,
                    parti.Client(sidecar.address) as client,
                ):
                    for key, value in keys.items():
                        await client.kv.put(key, value)
                    async with parti.Worker(seen, sidecar.address, sources=[feed]):
                        await seen.wait(2)
                assert seen.texts == ["2", "3"], (name, keys)


async def test_positions_pass_to_a_worker_of_the_last_release_and_back(broker, sidecar):
    name, seen = await broker.stream(), Seen()
    arguments = [sidecar.address, broker.kind, broker.address, name]
    command = released().with_sdk("tests.released.reading", *arguments)
    async with broker.source(name) as publisher, parti.Client(sidecar.address) as client:
        await publisher.publish("a", "1")
        async with parti.Worker(seen, sidecar.address, sources=[broker.source(name)]):
            await seen.wait(1)
            await stored(sidecar, lambda one: one.position == seen.messages[0].position)
            (as_after_a_crash,) = await checkpoints(client)
        await client.kv.put(f"parti/feeds/{name}/1/0", as_after_a_crash.encoded())
        await publisher.publish("a", "2")
        old = await asyncio.create_subprocess_exec(*command, stdin=PIPE, stdout=PIPE)
        try:
            assert await asyncio.wait_for(old.stdout.readline(), START_S) == b"2\n"
        finally:
            more, _ = await asyncio.wait_for(old.communicate(b"\n"), START_S)
        await publisher.publish("a", "3")
        async with parti.Worker(seen, sidecar.address, sources=[broker.source(name)]):
            await seen.wait(2)
    assert (more, seen.texts) == (b"", ["1", "3"])
