"""Requests that a gateway has held back wait for room in their key, within the wait time."""

import pytest

from parti_gateway import limits
from tests.parti_gateway.grpc_rig import ADD, TENANT, grpc_rig
from tests.parti_gateway.limit_helpers import LAST, OVERLOADED, until_open
from tests.parti_gateway.rig import running_rig

pytestmark = pytest.mark.usefixtures("connections_end")


async def released(rig, count):
    """Return the clients of requests that have waited 1 s for an owner, and have now reached it."""
    rig.publish(None)
    clients = []
    for number in range(count):
        clients.append(await rig.origin.send(f"/docs/a/{number}", "POST"))
        await rig.until_waiting(number + 1)
    await rig.advance(1_000)
    rig.publish(rig.owner)
    await until_open(rig, count)
    return clients


@pytest.mark.parametrize("remote", [False, True])
async def test_held_requests_and_new_ones_behind_them_pass_in_turn(remote):
    async with running_rig(remote=remote, requests_per_key_max=1) as rig:
        clients = await released(rig, 4)
        clients.append(await rig.owner.send("/docs/a/4", "POST"))
        await until_open(rig, 5)
        for number, client in enumerate(clients):
            server, seen = await rig.owner.receive()
            assert seen.line == f"POST /docs/a/{number}"
            assert len(rig.owner.gateway.owner.responding) == 1
            server.send(LAST)
            assert (await client.read_response()).status == 200

        await rig.owner.send("/docs/a", "POST")
        await rig.owner.receive()
        assert (await (await rig.owner.connect()).ask("/docs/a", "POST")).failure == OVERLOADED


async def test_the_wait_ends_the_wait_time_after_the_request_has_arrived():
    async with running_rig(requests_per_key_max=1) as rig:
        _, waiting, leaving = await released(rig, 3)
        leaving.close()
        await until_open(rig, 2)
        await rig.advance(8_999)
        assert rig.owner.gateway.owner.streams == 2
        await rig.advance(1)
        assert (await waiting.read_response()).failure == OVERLOADED
        assert (await (await rig.origin.connect()).ask("/docs/a", "POST")).failure == OVERLOADED


async def test_the_requests_that_wait_for_their_key_are_limited():
    async with running_rig(requests_per_key_max=1) as rig:
        await released(rig, 2)
        others = dict.fromkeys(range(limits.WAITING_MAX - 1), 0)
        rig.owner.gateway.owner.key_limit._deadlines_ms.update(others)
        assert (await (await rig.origin.connect()).ask("/docs/a", "POST")).failure == OVERLOADED


async def test_a_request_that_waits_for_its_key_never_begins_in_a_revoked_epoch():
    async with running_rig(requests_per_key_max=1) as rig:
        _, waiting = await released(rig, 2)
        old = rig.owner
        await old.receive()
        rig.revoke(within_ms=0)
        rig.grant(rig.origin)
        server, seen = await rig.origin.receive()
        assert seen.line == "POST /docs/a/1"
        server.send(LAST)
        assert (await waiting.read_response()).status == 200
        assert old.accepted.empty()
        assert not old.gateway.owner.key_limit.keys


async def test_held_calls_pass_in_turn():
    async with grpc_rig(requests_per_key_max=1) as rig:
        rig.publish(None)
        made = [rig.client.call(ADD, TENANT) for _ in range(3)]
        await rig.until_waiting(3)
        await rig.advance(1_000)
        rig.publish(rig.owner)
        server = await rig.accept()
        for call in made:
            served = await rig.arrival(server)
            assert len(rig.owner.gateway.owner.responding) == 1
            served.answer()
            assert (await call.over()).status == 0
