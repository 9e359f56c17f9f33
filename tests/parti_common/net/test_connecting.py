"""Connecting to a name whose addresses accept, refuse or stay silent, in every combination."""

import asyncio
import itertools
import os
import socket
import sys
import time
from contextlib import ExitStack

import pytest
import uvloop

from parti_common.net import connecting
from parti_common.net.connecting import connect
from tests.support.waiting import until

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="a full backlog must drop packets")

KINDS = ("accepts", "refuses", "silent")
TIMEOUT_S = 30


def endpoint(stack, kind):
    """Return the address of a loopback port that behaves in this way."""
    bound = stack.enter_context(socket.socket())
    bound.bind(("127.0.0.1", 0))
    if kind != "refuses":
        bound.listen(0 if kind == "silent" else 8)
    if kind == "silent":
        stack.enter_context(socket.create_connection(bound.getsockname()))
    return bound.getsockname()


def resolve_to(monkeypatch, targets):
    def getaddrinfo(*_given, **_more):
        return [(family, socket.SOCK_STREAM, 0, "", address) for family, address in targets]

    monkeypatch.setattr(socket, "getaddrinfo", getaddrinfo)


async def connect_in_vain(monkeypatch, addresses):
    """Connect, and let the timeout pass once all addresses are tried and all refusals are in."""
    loop, attempt, kinds = asyncio.get_running_loop(), connecting._attempt, {}

    async def watched(family, address, segment_bytes):
        kinds[address] = "silent"
        try:
            return await attempt(family, address, segment_bytes)
        except ConnectionRefusedError:
            kinds[address] = "refuses"
            raise

    monkeypatch.setattr(connecting, "_attempt", watched)
    monkeypatch.setattr(connecting, "patient_timeout", asyncio.timeout)  # the jump would be lag
    connection = asyncio.create_task(connect("member.test", 1, TIMEOUT_S))
    await until(lambda: kinds == addresses)
    monkeypatch.setattr(loop, "time", lambda: time.monotonic() + TIMEOUT_S)
    await connection


@pytest.mark.parametrize("kinds", list(itertools.product(KINDS, repeat=3)), ids="-".join)
async def test_any_address_that_accepts_is_reached_and_an_error_names_all(monkeypatch, kinds):
    monkeypatch.setattr(connecting, "ATTEMPT_DELAY_S", 0.001)
    with ExitStack() as stack:
        addresses = {endpoint(stack, kind): kind for kind in kinds}
        resolve_to(monkeypatch, [(socket.AF_INET, each) for each in addresses])
        if "accepts" in kinds:
            with await connect("member.test", 1, TIMEOUT_S) as connected:
                assert addresses[connected.getpeername()] == "accepts"
        else:
            with pytest.raises(OSError, match=r"127\.0\.0\.1") as raised:
                await connect_in_vain(monkeypatch, addresses)
            assert raised.type is (OSError if "silent" in kinds else ConnectionRefusedError)
            for (_, port), kind in addresses.items():
                cause = "no answer" if kind == "silent" else "Connection refused"
                assert f":{port}: {cause}" in str(raised.value)
        await asyncio.gather(
            *asyncio.all_tasks() - {asyncio.current_task()}, return_exceptions=True
        )


async def test_the_families_alternate_and_no_address_is_tried_twice(monkeypatch):
    first, second = ((socket.AF_INET6, ("::1", port, 0, 0)) for port in (1, 2))
    third = socket.AF_INET, ("127.0.0.1", 3)
    resolve_to(monkeypatch, [first, first, second, third])
    assert await connecting._resolve("member.test", 1) == [first, third, second]


async def test_a_name_that_does_not_resolve_is_named(monkeypatch):
    def fail(*_given, **_more):
        raise socket.gaierror(socket.EAI_NONAME, "unknown")

    monkeypatch.setattr(socket, "getaddrinfo", fail)
    with pytest.raises(OSError, match=r"member\.test: unknown"):
        await connect("member.test", 1)


async def test_small_segments_bind_both_sides():
    with socket.create_server(("127.0.0.1", 0)) as listening:
        made = await connecting.connect(*listening.getsockname(), segment_bytes=1_000)
        with made, listening.accept()[0] as accepted:
            for end in (made, accepted):
                assert end.getsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG) <= 1_000


@pytest.mark.parametrize("kind", KINDS)
def test_uvloop_connects_to_an_ip_address_without_a_lookup_and_keeps_no_socket(kind):
    class Loop(uvloop.Loop):
        async def sock_connect(self, *_given):
            pytest.fail("it would wait for the threads that look up names")

    async def try_to_connect(address):
        before = sorted(os.listdir("/proc/self/fd"))  # noqa: PTH208
        try:
            with await connect(*address, 0.05 if kind == "silent" else TIMEOUT_S) as connected:
                outcome = connected.getpeername()
        except OSError as error:
            outcome = str(error).rpartition(": ")[2]
        await until(lambda: set(os.listdir("/proc/self/fd")) <= set(before))  # noqa: PTH208
        return outcome

    with ExitStack() as stack, asyncio.Runner(loop_factory=Loop) as runner:
        address = endpoint(stack, kind)
        expected = {"accepts": address, "refuses": "Connection refused", "silent": "no answer"}
        assert runner.run(try_to_connect(address)) == expected[kind]
