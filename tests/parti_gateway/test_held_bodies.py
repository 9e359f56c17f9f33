"""The body that an origin keeps until an owner has admitted the request."""

import random
import tracemalloc

import pytest

from parti_gateway.limits import HELD_BYTES, SMALL_BYTES
from tests.parti_gateway.rig import running_rig

pytestmark = pytest.mark.usefixtures("connections_end")


@pytest.mark.slow_cases
@pytest.mark.parametrize("later", [0, 100, 3 * HELD_BYTES])
@pytest.mark.parametrize("first", [1, SMALL_BYTES, SMALL_BYTES + 1, HELD_BYTES - 1])
async def test_a_body_arrives_unchanged_after_several_refusals(either_rig, first, later):
    rig, body = either_rig, random.Random(first).randbytes(first + later)
    rig.revoke()
    client = await rig.origin.send("/docs/a", "PUT", f"Content-Length: {len(body)}\r\n")
    for piece in (body[:first], b"", body[first:], b""):
        client.send(piece)
        await rig.until_waiting()
        await rig.advance(1_000)
    await rig.until_waiting()
    rig.epoch += 1_000  # which changes the length of the head
    rig.grant(rig.other)
    assert (await rig.other.receive())[1].body == body


async def test_sending_the_waiting_requests_does_not_double_their_memory():
    count, size = 40, 50_000
    async with running_rig(remote=False) as rig:
        rig.publish(None)
        tracemalloc.start()
        try:
            for _ in range(count):
                await rig.origin.send("/docs/a", "PUT", body=bytes(size))
            await rig.until_waiting(count)
            waiting = rig.origin.gateway.dispatcher.waiting
            await rig.until(lambda: all(each.is_uploaded for each in waiting))
            before, _ = tracemalloc.get_traced_memory()
            rig.publish(rig.origin)
            after, _ = tracemalloc.get_traced_memory()
        finally:
            tracemalloc.stop()
        assert not waiting
        assert after - before < count * size / 4
        for _ in range(count):
            await rig.origin.receive()
