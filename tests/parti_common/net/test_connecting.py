"""Connecting to a name whose addresses accept, refuse or stay silent, in every combination."""

from __future__ import annotations

import asyncio
import itertools
import socket
import sys
from contextlib import ExitStack

import pytest

from parti_common.net import connecting
from parti_common.net.connecting import connect

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="a full backlog must drop packets")

KINDS = ("accepts", "refuses", "silent")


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
    async def getaddrinfo(_self, *_given, **_more):
        return [(family, socket.SOCK_STREAM, 0, "", address) for family, address in targets]

    monkeypatch.setattr(type(asyncio.get_running_loop()), "getaddrinfo", getaddrinfo)


@pytest.mark.parametrize("kinds", list(itertools.product(KINDS, repeat=3)), ids="-".join)
async def test_any_address_that_accepts_is_reached_and_an_error_names_all(monkeypatch, kinds):
    monkeypatch.setattr(connecting, "ATTEMPT_DELAY_S", 0.001)
    with ExitStack() as stack:
        addresses = {endpoint(stack, kind): kind for kind in kinds}
        resolve_to(monkeypatch, [(socket.AF_INET, each) for each in addresses])
        if "accepts" in kinds:
            with await connect("member.test", 1, 30) as connected:
                assert addresses[connected.getpeername()] == "accepts"
        else:
            with pytest.raises(OSError, match=r"127\.0\.0\.1") as raised:
                await connect("member.test", 1, 0.5 if "silent" in kinds else 30)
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
    async def fail(*_given, **_more):
        raise socket.gaierror(socket.EAI_NONAME, "unknown")

    monkeypatch.setattr(type(asyncio.get_running_loop()), "getaddrinfo", fail)
    with pytest.raises(OSError, match=r"member\.test: unknown"):
        await connect("member.test", 1)
