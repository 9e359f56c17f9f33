"""Tells whether a worker that the sidecar has dropped is still frozen.

The sidecar cannot see the application's processes, but the kernel closes a process's sockets when
it exits, and a worker that wakes up closes its connection too. So the worker is frozen for as long
as its end of the old connection stays open. A second descriptor keeps this end open to see that.
"""

import asyncio
import os
import socket
from collections.abc import Callable
from contextlib import suppress
from typing import Final

_READ_BYTES: Final = 1 << 16
_READS_MAX: Final = 1_024  # more than a socket holds, so that only a flood is interrupted


class WorkerConnection:
    """A second descriptor of a worker's connection. Its owner must call `close` or `watch`."""

    def __init__(self, duplicate: socket.socket, closed: asyncio.Future[None]) -> None:
        self._socket = duplicate
        self._closed = closed
        self._loop = closed.get_loop()
        self._is_reading = False
        self._on_end: Callable[[], None] = lambda: None

    @property
    def is_open(self) -> bool:
        return self._socket.fileno() >= 0

    def watch(self, on_end: Callable[[], None] = lambda: None) -> None:
        """Stay open until the worker closes its end, and then call `on_end`."""
        self._on_end = on_end
        self._closed.add_done_callback(self._take_over)

    def close(self) -> None:
        self._on_end = lambda: None  # it refers to the worker's stream, which refers to this object
        self._closed.remove_done_callback(self._take_over)
        if self._is_reading:
            self._is_reading = False
            self._loop.remove_reader(self._socket.fileno())
        self._socket.close()

    def _take_over(self, _closed: object) -> None:
        """Send the end of the stream, which the transport's own close no longer does."""
        if self.is_open:
            with suppress(OSError):  # the worker is already gone, which the next read shows
                self._socket.shutdown(socket.SHUT_WR)
            self._is_reading = True
            self._loop.add_reader(self._socket.fileno(), self._discard)

    def _discard(self) -> None:
        """Read all that has arrived, because uvloop calls a reader only once after a reset."""
        try:
            reads = (self._socket.recv(_READ_BYTES, socket.MSG_DONTWAIT) for _ in range(_READS_MAX))
            has_ended = not all(reads)
        except BlockingIOError:
            return
        except OSError:
            has_ended = True
        if has_ended:
            on_end = self._on_end
            self.close()
            on_end()


def duplicate_connection(
    transport: asyncio.BaseTransport | None, closed: asyncio.Future[None]
) -> WorkerConnection | None:
    """Return a second descriptor, or None if there can be none. `closed` is the transport's end."""
    original = transport.get_extra_info("socket") if transport is not None else None
    if original is None:
        return None
    try:
        return WorkerConnection(socket.socket(fileno=os.dup(original.fileno())), closed)
    except OSError:  # it is already closed, or the process has no descriptor left
        return None
