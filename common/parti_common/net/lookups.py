"""Resolves names with the system's resolver, so that a hanging lookup delays nothing else.

A lookup cannot be cancelled, and blocks its thread for 10 s or more if DNS is silent. uvloop has
two threads for the lookups of a whole process, and asyncio and gRPC use theirs for other work as
well. So each lookup gets a daemon thread of its own, for which no closing loop waits either.
"""

import asyncio
import socket
import sys
import threading
from contextlib import suppress
from typing import Any, Final

# Callers share a running lookup of this age, so a hanging name costs one thread per second. An
# older one may have lost its packet, and would keep a retry waiting although DNS answers.
SHARED_S: Final = 1.0
# The system's resolver repeats a lost query only after 5 s, which is longer than most callers wait.
# So a second lookup begins when the first has this age.
ASK_AGAIN_S: Final = 1.0

_Key = tuple[asyncio.AbstractEventLoop, str, int]
_Answer = list[Any] | str  # the addresses, or the cause of the failure
_Lookup = tuple[float, asyncio.Future[_Answer]]  # with the time of its start

# The newest lookup of each name while it runs.
_running: Final[dict[_Key, _Lookup]] = {}


async def look_up(host: str, port: int) -> list[Any]:
    """Return the result of `getaddrinfo`. Raises OSError; the caller sets the timeout."""
    loop = asyncio.get_running_loop()
    first = _shared_lookup(key := (loop, host, port))
    if first is None:
        try:
            found: _Answer = await loop.getaddrinfo(host, port, type=socket.SOCK_STREAM)
        except (OSError, UnicodeError) as error:
            found = _cause(error)
    else:
        found = await _earliest_answer(key, first)
    if isinstance(found, str):
        raise OSError(f"{host}: {found}")
    return found


def is_looking_up(host: str, port: int) -> bool:
    """Return whether the newest lookup of a name on this event loop still waits for its answer."""
    return (asyncio.get_running_loop(), host, port) in _running


async def _earliest_answer(key: _Key, first: _Lookup) -> _Answer:
    """Return the answer of the `first` lookup, unless a second one finds addresses earlier.

    Unlike `await`, `asyncio.wait` keeps a cancellation from the other callers.
    """
    began_s, answer = first
    await asyncio.wait([answer], timeout=began_s + ASK_AGAIN_S - key[0].time())
    if not answer.done():
        _, second = _shared_lookup(key, other_than=first) or first
        await asyncio.wait([answer, second], return_when=asyncio.FIRST_COMPLETED)
        if second.done() and not isinstance(second.result(), str):
            return second.result()
        await asyncio.wait([answer])
    return answer.result()


def _shared_lookup(key: _Key, other_than: _Lookup | None = None) -> _Lookup | None:
    """Return a recent or a new lookup, or None if no thread can be started."""
    loop, newest = key[0], _running.get(key)
    if newest and newest is not other_than and loop.time() - newest[0] < SHARED_S:
        return newest
    monkey: Any = sys.modules.get("gevent.monkey")
    if monkey is not None and monkey.is_anything_patched():  # the thread would be a greenlet
        return None
    answer: asyncio.Future[_Answer] = loop.create_future()
    lookup = _running[key] = loop.time(), answer
    try:
        threading.Thread(target=_run, args=(key, answer), name="parti-lookup", daemon=True).start()
    except RuntimeError:  # the interpreter is exiting, or the process may have no more threads
        _running.pop(key, None)
        return None
    return lookup


def _run(key: _Key, answer: asyncio.Future[_Answer]) -> None:
    loop, host, port = key
    try:
        found: _Answer = socket.getaddrinfo(host, port, type=socket.SOCK_STREAM)
    except (OSError, UnicodeError) as error:
        found = _cause(error)
    if (newest := _running.get(key)) and newest[1] is answer:
        _running.pop(key, None)
    with suppress(RuntimeError):  # the loop is closed
        loop.call_soon_threadsafe(answer.set_result, found)


def _cause(error: Exception) -> str:
    return str(getattr(error, "strerror", None) or error)
