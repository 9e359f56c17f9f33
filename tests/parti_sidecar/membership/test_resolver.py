"""DNS resolution: several addresses, none, and lookups that hang."""

import asyncio
import socket
import threading
import time
from contextlib import suppress

import pytest
import uvloop

from parti_sidecar.membership import resolver as resolver_module
from parti_sidecar.membership.resolver import Resolver, addresses_of


@pytest.mark.parametrize("literal", ["127.0.0.1:5101", "[::1]:7", "10.1.2.3:80"])
async def test_a_literal_address_is_itself(literal: str) -> None:
    assert await addresses_of(literal) == (literal,)


async def test_a_name_of_this_machine_has_addresses() -> None:
    assert "127.0.0.1:5101" in await addresses_of("localhost:5101")


async def test_an_unknown_name_has_no_addresses() -> None:
    assert await addresses_of("nobody.invalid:5101") == ()


async def test_a_hanging_lookup_is_waited_for_once_and_never_started_twice(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    started: list[str] = []
    answer = asyncio.Event()

    async def lookup(name: str) -> tuple[str, ...]:
        started.append(name)
        if name == "slow:1":
            await answer.wait()
        return (name,)

    monkeypatch.setattr(resolver_module, "addresses_of", lookup)
    monkeypatch.setattr(resolver_module, "LOOKUP_TIMEOUT_S", 0.05)
    resolver = Resolver()
    names = ["slow:1", "quick:1"]
    assert await resolver.resolve(names) == {"slow:1": (), "quick:1": ("quick:1",)}
    assert await resolver.resolve(names) == {"slow:1": (), "quick:1": ("quick:1",)}
    assert started == ["slow:1", "quick:1", "quick:1"]
    assert resolver.is_pending("slow:1")
    assert not resolver.is_pending("quick:1")
    answer.set()
    await asyncio.sleep(0.01)  # the lookup completes without a waiter
    assert (await resolver.resolve(names))["slow:1"] == ("slow:1",)
    assert started.count("slow:1") == 1, "an answer that comes late counts the next time"
    answer.clear()
    await resolver.resolve(["slow:1"])
    await resolver.close()
    assert await resolver.resolve([]) == {}


def test_a_loop_ends_while_a_lookup_hangs(monkeypatch: pytest.MonkeyPatch) -> None:
    """An exiting process must not wait for a DNS server."""
    answered = threading.Event()
    monkeypatch.setattr(socket, "getaddrinfo", lambda *_given, **_more: answered.wait(10) and [])

    async def ask() -> None:
        resolver = Resolver()
        with suppress(TimeoutError):
            async with asyncio.timeout(0.01):
                await resolver.resolve(["slow:1"])
        await resolver.close()

    began_s = time.monotonic()
    uvloop.run(ask())
    assert time.monotonic() - began_s < 5
    answered.set()
