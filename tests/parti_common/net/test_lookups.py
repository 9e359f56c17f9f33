"""Lookups take few threads and wait for no other name, and gRPC gets only their results."""

import asyncio
import socket
import threading
from types import SimpleNamespace

import pytest

from parti_common.net import lookups
from parti_common.net.grpc_transport import Purpose, open_channel, resolve_target
from parti_common.net.lookups import is_looking_up, look_up
from tests.support.waiting import DEADLINE_S, until


@pytest.fixture
def dns(monkeypatch):
    """A resolver that returns `ips`. For `hangs.test` it first waits until `answers` is set.

    `plan` says for the next lookups whether each "hangs" or "fails".
    """
    fake = SimpleNamespace(answers=threading.Event(), asked=[], ips=["127.0.0.1"], plan=[])

    def getaddrinfo(host, port, *_given, **_more):
        step = fake.plan.pop(0) if fake.plan else ""
        fake.asked.append(host)
        if step == "fails":
            raise socket.gaierror(socket.EAI_AGAIN, "Temporary failure")
        if host == "hangs.test" or step == "hangs":
            fake.answers.wait(DEADLINE_S)
        return [(0, 0, 0, "", (ip, port)) for ip in fake.ips]

    monkeypatch.setattr(socket, "getaddrinfo", getaddrinfo)
    yield fake
    fake.answers.set()


@pytest.mark.parametrize(("shared_s", "threads"), [(DEADLINE_S, 1), (0, 20)])
async def test_callers_share_only_a_recent_lookup(dns, monkeypatch, shared_s, threads):
    monkeypatch.setattr(lookups, "SHARED_S", shared_s)
    monkeypatch.setattr(lookups, "ASK_AGAIN_S", DEADLINE_S)
    first, *others = (asyncio.create_task(look_up("hangs.test", 1)) for _ in range(20))
    assert await look_up("other.test", 1)
    assert (is_looking_up("hangs.test", 1), is_looking_up("other.test", 1)) == (True, False)
    first.cancel()
    await until(first.done)
    dns.answers.set()
    assert all(await asyncio.gather(*others))
    await until(lambda: dns.asked.count("hangs.test") == threads)
    assert not is_looking_up("hangs.test", 1)


@pytest.mark.parametrize("callers", [1, 20])
async def test_a_lost_query_is_repeated_once_for_all_its_callers(dns, monkeypatch, callers):
    monkeypatch.setattr(lookups, "SHARED_S", DEADLINE_S)
    monkeypatch.setattr(lookups, "ASK_AGAIN_S", 0.01)
    dns.plan = ["hangs", "hangs"]
    waiting = asyncio.gather(*(look_up("a.test", 1) for _ in range(callers)))
    await until(lambda: len(dns.asked) == 2)
    dns.answers.set()
    assert all(await waiting)
    assert len(dns.asked) == 2


@pytest.mark.parametrize("second", ["answers", "fails"])
async def test_only_addresses_end_the_wait_for_the_first_lookup(dns, monkeypatch, second):
    monkeypatch.setattr(lookups, "ASK_AGAIN_S", 0.05)
    dns.plan = ["hangs", second]
    waiting = asyncio.create_task(look_up("a.test", 1))
    await until(lambda: len(dns.asked) == 2 and not is_looking_up("a.test", 1))
    if second == "fails":
        assert not (await asyncio.wait([waiting], timeout=0.02))[0]
        dns.answers.set()
    assert (await asyncio.wait_for(waiting, DEADLINE_S / 2))[0][4] == (dns.ips[0], 1)


async def test_a_finished_lookup_is_not_kept(dns):
    await look_up("moves.test", 1)
    dns.ips = ["127.0.0.2"]
    assert (await look_up("moves.test", 1))[0][4] == ("127.0.0.2", 1)


async def test_the_event_loop_resolves_if_no_thread_can_start(dns, monkeypatch):
    def start():
        raise RuntimeError("can't create new thread at interpreter shutdown")

    refusing = SimpleNamespace(Thread=lambda **_options: SimpleNamespace(start=start))
    monkeypatch.setattr(lookups, "threading", refusing)
    assert (await look_up("a.test", 1))[0][4] == (dns.ips[0], 1)
    assert not is_looking_up("a.test", 1)


@pytest.mark.parametrize("ips", [["127.0.0.1"], ["127.0.0.2", "127.0.0.1"], ["::1", "127.0.0.1"]])
async def test_a_channel_reaches_any_address_of_a_name_and_keeps_it_as_authority(dns, ips):
    dns.ips, received, loop = ips, b"", asyncio.get_running_loop()
    with socket.create_server(("127.0.0.1", 0)) as listening:
        listening.setblocking(False)
        address = f"member.test:{listening.getsockname()[1]}"
        target = await resolve_target(address, DEADLINE_S)
        assert "member" not in target
        channel = open_channel(address, Purpose.CALLS, connect_ms=60_000, target=target)
        async with channel, asyncio.timeout(DEADLINE_S):
            call = channel.unary_unary("/a/b")(b"", wait_for_ready=True)
            with (await loop.sock_accept(listening))[0] as accepted:
                accepted.send(b"\0\0\0\4\0\0\0\0\0")  # the empty SETTINGS frame of a server
                while address.encode() not in received:
                    data = await loop.sock_recv(accepted, 4096)
                    assert data, received
                    received += data
                call.cancel()


async def test_only_a_name_waits_for_its_target(dns):
    with pytest.raises(OSError, match=r"hangs\.test: .* in time"):
        await resolve_target("hangs.test:1", 0.01)
    assert await resolve_target("[::1]:1", 0) == "[::1]:1"
    assert "::1" not in dns.asked
