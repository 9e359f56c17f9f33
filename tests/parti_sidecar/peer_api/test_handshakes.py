"""How many connections links need, and that slow or silent members cost no others."""

import asyncio
import socket
import threading
from contextlib import AsyncExitStack

import pytest

from parti_common.net import pacing
from parti_common.net.addresses import join_address, split_address
from parti_proto import peer_pb2
from parti_shard.errors import PartiError
from parti_sidecar.peer_api import dialling, duplicate_identity, locator
from parti_sidecar.peer_api.duplicate_identity import DuplicateDetector
from parti_sidecar.peer_api.forward_link import ForwardLink
from parti_sidecar.peer_api.handshake import LocalPeer, this_run
from parti_sidecar.rpc.stream_errors import StreamBrokenError
from tests.parti_operator.virtual_time import run_virtual
from tests.parti_sidecar.stub_sidecar import CLUSTER, FakeCluster, StubSidecar
from tests.support.waiting import until

PATIENT_MS = 600_000


@pytest.fixture
async def stack():
    async with AsyncExitStack() as made:
        yield made


@pytest.fixture
def dialled(monkeypatch):
    """The addresses that the members dial. Each member seems to be another process."""
    made, really = [], dialling.connect_to

    def note(address, *more):
        made.append(address)
        return really(address, *more)

    monkeypatch.setattr(dialling, "connect_to", note)
    monkeypatch.setattr(duplicate_identity, "this_run", lambda: -1)
    return made


@pytest.fixture(autouse=True)
def _links_are_wanted_without_messages(monkeypatch):
    monkeypatch.setattr(ForwardLink, "wanted", lambda _self: asyncio.sleep(0))


async def members(stack, count):
    cluster = FakeCluster(count=count)
    stack.push_async_callback(cluster.stop)
    await cluster.start()
    return [node.sidecar for node in cluster.nodes]


def frozen_address(stack):
    return join_address(*stack.enter_context(socket.create_server(("127.0.0.1", 0))).getsockname())


def request_of(sidecar, member):
    return peer_pb2.StreamPortRequest(
        handshake=LocalPeer(CLUSTER, sidecar.me, "").handshake(member)
    )


async def test_two_members_need_one_connection_for_each_link_and_one_probe(stack, dialled):
    one, two = await members(stack, 2)
    one.links.send(two.me, [b"raft"], [])
    await until(lambda: two.peer_frames)
    assert len(dialled) == 2
    two.links.send(one.me, [b"raft"], [])
    await until(lambda: one.peer_frames)
    assert len(dialled) == 3


async def test_a_link_that_waits_for_its_turn_gets_the_connection_of_the_probe(
    stack, dialled, monkeypatch
):
    monkeypatch.setattr(pacing, "HANDSHAKES_MIN", 0)
    one, two = await members(stack, 2)
    two.links.hold_forwards([one.me])
    one.links.send(two.me, [b"raft"], [])
    await until(lambda: two.peer_frames)
    monkeypatch.setattr(pacing, "HANDSHAKES_MIN", 1)
    monkeypatch.setattr(two.locator._handshakes, "_limit", 1)
    await until(lambda: two.links.stats.opened)
    assert len(dialled) == 2


async def test_an_answer_of_the_original_does_not_excuse_a_copy_from_the_probe(stack, dialled):
    one, two = await members(stack, 2)
    await one.locator.ask_port(request_of(one, two.me), PATIENT_MS)
    with pytest.raises(PartiError, match="copied"):
        await DuplicateDetector(one).refuse(two.me, one.address_of(two.me), this_run() + 1)
    assert len(dialled) == 2


async def test_a_probe_outlasts_a_caller_that_gives_up_and_serves_the_next(stack, dialled):
    one, two = await members(stack, 2)
    detector, address = DuplicateDetector(one), one.address_of(two.me)
    first = asyncio.create_task(detector.refuse(two.me, address, this_run()))
    await until(lambda: dialled)
    first.cancel()
    await detector.refuse(two.me, address, this_run())
    assert len(dialled) == 1


@pytest.mark.slow
async def test_members_first_dial_each_other_while_a_third_of_them_are_silent(stack, monkeypatch):
    monkeypatch.setattr(dialling, "HANDSHAKE_MS", PATIENT_MS)
    live = await members(stack, 6)
    silent = {number: frozen_address(stack) for number in (7, 8, 9)}
    for each in live:
        each.addresses = each.addresses | silent
        wanted = [*silent, *(other.me for other in live if other is not each)]
        each.links.hold_forwards(wanted)
    await until(lambda: all(each.links.stats.opened == len(live) - 1 for each in live))
    assert not any(each.links.stats.failed for each in live)


async def test_links_of_raft_do_not_wait_for_a_turn_and_others_do(stack, monkeypatch):
    monkeypatch.setattr(pacing, "HANDSHAKES_MIN", 0)
    one, two = await members(stack, 2)
    one.links.hold_forwards([two.me])
    one.links.send(two.me, [b"raft"], [])
    await until(lambda: two.peer_frames)
    assert len(two.heard) == 1
    assert len(one.locator._handshakes.waiting) == 1


@pytest.mark.parametrize("lags", [False, True])
async def test_a_slow_handshake_is_doubled_and_doubted_unless_this_member_lags(
    stack, monkeypatch, lags
):
    monkeypatch.setattr(dialling, "HANDSHAKE_MS", PATIENT_MS)
    monkeypatch.setattr(locator, "ATTEMPT_DELAY_S", 0.001)
    monkeypatch.setattr(locator, "RECONNECT_ATTEMPT_MS", 1)
    monkeypatch.setattr(pacing.Lag, "is_recent", lags)
    (one,), events = await members(stack, 1), []

    async def ask_port(address, *_more):
        events.append(address)
        await asyncio.sleep(0.1)
        return peer_pb2.StreamPortReply()

    monkeypatch.setattr(locator, "ask_port", ask_port)
    monkeypatch.setattr(one.locator.detours, "link_failed", lambda _member: events.append("doubt"))
    one.addresses, one.locator.local = {2: "two.test:1"}, LocalPeer(CLUSTER, one.me, "")
    one.member.voters = ()
    one.locator.note_ip(2, "127.0.0.2")
    await one.locator.ask_for_link(request_of(one, 2))
    assert set(events) == {"two.test:1", *(() if lags else ("127.0.0.2:1", "doubt"))}


def test_a_lagging_member_still_tries_the_ip_address_when_the_name_hangs(monkeypatch):
    monkeypatch.setattr(pacing.Lag, "is_recent", True)
    one = StubSidecar(1, None)

    async def ask_port(address, _request, _credentials, left_s, *_more):
        if address == "two.test:1":
            await asyncio.sleep(left_s)
            raise StreamBrokenError("no answer")
        assert left_s > 1
        return peer_pb2.StreamPortReply()

    monkeypatch.setattr(locator, "ask_port", ask_port)
    one.addresses, one.locator.local = {2: "two.test:1"}, LocalPeer(CLUSTER, one.me, "")
    one.locator.note_ip(2, "127.0.0.2")
    address, _ = run_virtual(one.locator.ask_port(request_of(one, 2), 2))
    assert address == "127.0.0.2:1"


@pytest.mark.parametrize("lags", [False, True])
@pytest.mark.parametrize("listens_at_s", [0, 0.6])
def test_a_hanging_lookup_does_not_delay_the_ip_address(monkeypatch, lags, listens_at_s):
    """A member that restarts at its old address is dialled again as soon as it has called."""
    monkeypatch.setattr(pacing.Lag, "is_recent", lags)
    monkeypatch.setattr(locator, "is_looking_up", lambda host, _port: host == "two.test")
    one, asked = StubSidecar(1, None), []

    async def ask_port(address, _request, _credentials, left_s, *_more):
        asked.append(address)
        if address == "two.test:1":
            await asyncio.sleep(left_s)
        elif asyncio.get_running_loop().time() >= began_s[0] + listens_at_s:
            return peer_pb2.StreamPortReply()
        raise StreamBrokenError("no answer")

    async def dial():
        loop = asyncio.get_running_loop()
        began_s.append(loop.time())
        loop.call_later(listens_at_s, one.locator.note_ip, 2, "127.0.0.2")
        await one.locator.ask_port(request_of(one, 2), 2, asks_others=False)
        return loop.time() - began_s[0]

    began_s = []
    monkeypatch.setattr(locator, "ask_port", ask_port)
    one.addresses, one.locator.local = {2: "two.test:1"}, LocalPeer(CLUSTER, one.me, "")
    one.locator.note_ip(2, "127.0.0.2")
    assert run_virtual(dial()) < listens_at_s + 0.3
    assert asked.count("127.0.0.2:1") == (2 if listens_at_s else 1)


@pytest.mark.slow
async def test_names_whose_lookups_hang_do_not_delay_the_link_to_another_member(monkeypatch):
    answered, really = threading.Event(), socket.getaddrinfo

    def getaddrinfo(host, *given, **more):
        if host == "dead.test":
            answered.wait(60)
            raise socket.gaierror(socket.EAI_AGAIN, "no answer")
        return really("127.0.0.1", *given, **more)

    async with AsyncExitStack() as stack:
        stack.callback(answered.set)
        one, two = await members(stack, 2)
        monkeypatch.setattr(socket, "getaddrinfo", getaddrinfo)
        port = split_address(one.address_of(two.me))[1]
        one.addresses = dict.fromkeys(range(3, 43), "dead.test:1") | {two.me: f"two.test:{port}"}
        for member in one.addresses:
            one.links.send(member, [b"raft"], [])
        await until(lambda: two.peer_frames)
