"""Follows the descriptors of all sockets, and plays a peer that fails at a chosen moment."""

import os
import socket
import ssl
import struct
from contextlib import suppress

import pytest


def _file_of(number: int) -> int | None:
    """Return the inode that a descriptor refers to, or None if it is closed."""
    try:
        return os.fstat(number).st_ino
    except OSError:
        return None


def _open_files() -> set[int | None]:
    return {_file_of(int(name)) for name in os.listdir("/dev/fd")}  # noqa: PTH208


class Descriptors:
    """Keeps each new socket object, so that the garbage collector cannot hide a leak."""

    def __init__(self, patch: pytest.MonkeyPatch) -> None:
        self._before = _open_files()
        self._files: dict[socket.socket, int | None] = {}
        self._twice: list[int] = []
        create, close = socket.socket.__init__, socket.socket._real_close

        def created(sock, *args, **options):
            create(sock, *args, **options)
            self._files[sock] = _file_of(sock.fileno())

        def closed(sock):
            self._check(sock)
            close(sock)

        patch.setattr(socket.socket, "__init__", created)
        patch.setattr(socket.socket, "_real_close", closed)

    def leaked(self) -> int:
        """Return the number of new files that are still open."""
        return len(_open_files() - self._before)

    def closed_twice(self) -> list[int]:
        """Return the numbers that were closed twice, or would be when their objects are freed."""
        for sock in self._files:
            self._check(sock)
        return self._twice

    def _check(self, sock: socket.socket) -> None:
        if (
            sock in self._files
            and sock.fileno() >= 0
            and _file_of(sock.fileno()) != self._files[sock]
        ):
            self._twice.append(sock.detach())


class Peer:
    """The other end of one connection. It uses no event loop, and acts only when it is called."""

    def __init__(self) -> None:
        self.received = b""
        self._listening: socket.socket | None = None
        self._connection: socket.socket | None = None
        self._context: ssl.SSLContext | None = None

    def listen(self, path: str = "", context: ssl.SSLContext | None = None) -> int:
        """Listen on a unix socket, or else on a loopback port, which is returned."""
        family = socket.AF_UNIX if path else socket.AF_INET
        self._listening = socket.create_server(path or ("127.0.0.1", 0), family=family)
        self._listening.setblocking(False)
        self._context = context
        return 0 if path else self._listening.getsockname()[1]

    def dial(self, address, context: ssl.SSLContext | None = None, name: str = "") -> None:
        """Connect to a listening socket, and send the first bytes."""
        self._connection = socket.socket(
            socket.AF_INET if isinstance(address, tuple) else socket.AF_UNIX
        )
        self._connection.connect(address)
        self._context = context
        self._prepare(server_hostname=name)
        with suppress(ssl.SSLWantReadError):
            self._connection.send(b"hello")

    def advance(self) -> None:
        """Accept, continue the handshake and read, as far as that needs no waiting."""
        with suppress(OSError):
            if self._connection is None and self._listening is not None:
                self._connection = self._listening.accept()[0]
                self._prepare(server_side=True)
            if self._connection is not None:
                self.received += self._connection.recv(1_000)

    def close(self, *, resets: bool = False) -> None:
        """Close the connection, and refuse further ones."""
        if resets and self._connection is not None:
            self._connection.setsockopt(
                socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0)
            )
        for sock in filter(None, (self._connection, self._listening)):
            sock.close()

    def _prepare(self, **options) -> None:
        self._connection.setblocking(False)
        if self._context is not None:
            self._connection = self._context.wrap_socket(
                self._connection, do_handshake_on_connect=False, **options
            )
