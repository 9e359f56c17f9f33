"""DNS resolution of member names; a name may have many addresses or none.

A hanging lookup is awaited for a bounded time and is not started twice, so retries are cheap. A
late answer is returned the next time that its name is resolved.
"""

import asyncio
import ipaddress
import socket
from collections.abc import Iterable
from contextlib import suppress

from parti_common.net.addresses import is_ip, join_address, split_address
from parti_common.net.lookups import look_up

LOOKUP_TIMEOUT_S = 2.0


class Resolver:
    """Resolves names on one event loop, and keeps lookups until their results have been read."""

    def __init__(self) -> None:
        self._lookups: dict[str, asyncio.Task[tuple[str, ...]]] = {}

    def is_pending(self, name: str) -> bool:
        """Return whether a lookup of `name` is running or has an unread result."""
        return name in self._lookups

    async def resolve(
        self, names: Iterable[str], timeout_s: float = LOOKUP_TIMEOUT_S
    ) -> dict[str, tuple[str, ...]]:
        """Return the addresses of each `host:port`; empty for a name that does not resolve in
        time.
        """
        lookups = {name: self._lookup(name) for name in names}
        if lookups:
            await asyncio.wait(lookups.values(), timeout=timeout_s)
        done = {name: each.result() for name, each in lookups.items() if each.done()}
        for name in done:
            self._lookups.pop(name, None)
        return dict.fromkeys(lookups, ()) | done

    def source_ip(self, target: str) -> str:
        """Return the IP address from which this host reaches another; "" for loopback or none."""
        if not is_ip(target):
            return ""
        family = socket.AF_INET6 if ":" in target else socket.AF_INET
        with suppress(OSError), socket.socket(family, socket.SOCK_DGRAM) as probe:
            probe.connect((target, 1))  # chooses a route, and sends nothing
            source = ipaddress.ip_address(probe.getsockname()[0])
            return "" if source.is_loopback else str(source)
        return ""

    async def close(self) -> None:
        """Cancel all pending lookups."""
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
    """Return the distinct addresses of `host:port`; empty if it does not resolve."""
    host, port = split_address(name)
    try:
        found = await look_up(host, port)
    except OSError:
        return ()
    return tuple(dict.fromkeys(join_address(str(where[0]), port) for *_, where in found))
