"""Opens a TCP connection to a name or an address, as RFC 8305 (Happy Eyeballs) describes.

The system resolves the name. Its addresses are tried in the system's order, alternating between
IPv6 and IPv4. The next attempt begins when one has failed, or after 250 ms, so an address
whose packets vanish does not use up the caller's time. gRPC's channels connect in the same way.
A connection to an IP address needs no thread, so it never waits for the lookups of others.
"""

import asyncio
import os
import socket
from contextlib import suppress
from itertools import zip_longest
from typing import Any, Final

from parti_common.net.addresses import join_address
from parti_common.net.handover import is_uvloop
from parti_common.net.lookups import look_up
from parti_common.net.pacing import patient_timeout
from parti_common.tasks import start_task

ATTEMPT_DELAY_S: Final = 0.25

_Target = tuple[int, Any]  # an address family, and a socket address of that family


async def connect(
    host: str,
    port: int,
    timeout_s: float | None = None,
    segment_bytes: int = 0,
    found: list[Any] | None = None,
) -> socket.socket:
    """Return a connected, non-blocking socket. Raises an OSError that names each address tried.

    It is a ConnectionRefusedError only if every address has refused. It is never a TimeoutError,
    which callers take for their own timeout. `segment_bytes` limits the TCP segments of both sides.
    `found` is the result of `look_up`, if the name has been resolved already.
    """
    attempts: dict[asyncio.Task[socket.socket], _Target] = {}
    winner = None
    try:
        async with patient_timeout(timeout_s):
            winner = await _race(await _resolve(host, port, found), attempts, segment_bytes)
    except TimeoutError:
        winner = None
    finally:
        for attempt in attempts:
            if attempt is not winner:
                attempt.add_done_callback(_close_result)
                attempt.cancel()
    if winner is None:
        raise _failure(host, attempts)
    return winner.result()


async def _resolve(host: str, port: int, found: list[Any] | None = None) -> list[_Target]:
    """Return the host's addresses in the order in which they are tried. Raises OSError."""
    family: int = socket.AF_INET6 if ":" in host else socket.AF_INET
    with suppress(OSError):  # a literal address needs no lookup
        socket.inet_pton(family, host)
        return [(family, (host, port))]
    found = found or await look_up(host, port)
    by_family: dict[int, list[_Target]] = {}
    for family, address in dict.fromkeys((each[0], each[4]) for each in found):
        by_family.setdefault(family, []).append((family, address))
    return [target for turn in zip_longest(*by_family.values()) for target in turn if target]


async def _race(
    targets: list[_Target], attempts: dict[asyncio.Task[socket.socket], _Target], segment_bytes: int
) -> asyncio.Task[socket.socket] | None:
    """Return the first attempt that succeeds, or None if all fail. Each is added to `attempts`."""
    running: set[asyncio.Task[socket.socket]] = set()
    while targets or running:
        if targets:
            attempt = start_task(_attempt(*targets[0], segment_bytes))
            attempts[attempt] = targets.pop(0)
            running.add(attempt)
        done, running = await asyncio.wait(
            running, timeout=ATTEMPT_DELAY_S if targets else None, return_when="FIRST_COMPLETED"
        )
        for attempt in done:
            if attempt.exception() is None:
                return attempt
    return None


async def _attempt(family: int, address: Any, segment_bytes: int) -> socket.socket:
    made = socket.socket(family, socket.SOCK_STREAM, socket.IPPROTO_TCP)
    try:
        made.setblocking(False)
        if segment_bytes:
            made.setsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG, segment_bytes)
        await _connect_socket(made, address)
        if made.getsockname() != made.getpeername():
            made.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            return made
    except BaseException:
        made.close()
        raise
    made.close()  # TCP self-connect: the kernel picked the target port as the source
    raise ConnectionRefusedError


async def _connect_socket(made: socket.socket, address: Any) -> None:
    """Like `sock_connect`, which in uvloop passes even an IP address to its lookup threads."""
    loop = asyncio.get_running_loop()
    if not is_uvloop(loop):
        await loop.sock_connect(made, address)
        return
    with suppress(BlockingIOError, InterruptedError):  # it continues in the background
        made.connect(address)
    has_ended = asyncio.Event()
    loop.add_writer(made, has_ended.set)
    try:
        await has_ended.wait()
    finally:
        loop.remove_writer(made)
    if number := made.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR):
        raise OSError(number, os.strerror(number))


def _close_result(attempt: asyncio.Task[socket.socket]) -> None:
    if not attempt.cancelled() and attempt.exception() is None:
        attempt.result().close()


def _failure(host: str, attempts: dict[asyncio.Task[socket.socket], _Target]) -> OSError:
    errors = [each.exception() if each.done() else None for each in attempts]
    text = "; ".join(
        f"{join_address(*address[:2])}: {_cause(error)}"
        for (_, address), error in zip(attempts.values(), errors, strict=True)
    )
    if errors and all(isinstance(error, ConnectionRefusedError) for error in errors):
        return ConnectionRefusedError(text)
    return OSError(text or f"{host}: the name was not resolved in time")


def _cause(error: BaseException | None) -> str:
    if error is None:
        return "no answer"
    number = getattr(error, "errno", None)
    return os.strerror(number) if number else type(error).__name__
