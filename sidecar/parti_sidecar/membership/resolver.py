"""Names of members as addresses to connect to: one name may stand for many members, or for none.

A lookup that hangs (a DNS server that does not answer holds a thread of the resolver for seconds)
is waited for a bounded time and never started twice, so that asking again and again costs nothing.
An answer that comes later counts when its name is asked for again. Lookups have threads of their
own, for a loop that ends would wait for those of its pool.
"""

from __future__ import annotations

import asyncio
import socket
import threading
from collections.abc import Iterable
from contextlib import suppress
from typing import Any

from parti_common.net.addresses import join_address, split_address

LOOKUP_TIMEOUT_S = 2.0


class Resolver:
    """Belongs to one running loop; remembers the lookups whose answers nobody has read."""

    def __init__(self) -> None:
        self._lookups: dict[str, asyncio.Task[tuple[str, ...]]] = {}

    def is_looking_up(self, name: str) -> bool:
        """Whether it is not known yet if anybody is there."""
        return name in self._lookups

    async def resolve(self, names: Iterable[str]) -> dict[str, tuple[str, ...]]:
        """The addresses of each `host:port`; none for what cannot be resolved now."""
        lookups = {name: self._lookup(name) for name in names}
        if lookups:
            await asyncio.wait(lookups.values(), timeout=LOOKUP_TIMEOUT_S)
        done = {name: each.result() for name, each in lookups.items() if each.done()}
        for name in done:
            self._lookups.pop(name, None)
        return dict.fromkeys(lookups, ()) | done

    async def close(self) -> None:
        """Wait for no lookup any more."""
        lookups = list(self._lookups.values())
        self._lookups.clear()
        for lookup in lookups:
            lookup.cancel()
        await asyncio.gather(*lookups, return_exceptions=True)

    def _lookup(self, name: str) -> asyncio.Task[tuple[str, ...]]:
        found = self._lookups.get(name)
        if found is None:
            found = self._lookups[name] = asyncio.create_task(addresses_of(name))
        return found


async def addresses_of(name: str) -> tuple[str, ...]:
    """Every address that `host:port` stands for, each once; none if nobody knows it."""
    host, port = split_address(name)
    loop = asyncio.get_running_loop()
    answer: asyncio.Future[list[Any]] = loop.create_future()

    def tell(found: list[Any]) -> None:
        if not answer.done():
            answer.set_result(found)

    def look_up() -> None:
        found: list[Any] = []
        with suppress(OSError):
            found = socket.getaddrinfo(host, port, type=socket.SOCK_STREAM)
        with suppress(RuntimeError):  # the loop has ended
            loop.call_soon_threadsafe(tell, found)

    threading.Thread(target=look_up, name="parti-lookup", daemon=True).start()
    return tuple(dict.fromkeys(join_address(str(where[0]), port) for *_, where in await answer))
