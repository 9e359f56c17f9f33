"""Decides what becomes of a connection after a chunked event stream, for both HTTP/1.1 clients.

Some servers, such as llama.cpp's, close the connection then without announcing it, so a request
that follows would fail. Others, such as Sanic, interrupt a handler that is still working if the
client closes it. The response's headers tell them apart.
"""

from __future__ import annotations


def is_reusable_after_stream(connection: bytes) -> bool:
    """Return whether a stream with this `Connection` header promises to keep its connection."""
    return b"keep-alive" in connection.lower()


def closes_late(server: bytes) -> bool:
    """Return whether a connection that is not reused must stay open, by the `Server` header.

    aiohttp never sends that promise. After a close, its handler can no longer read the request, and
    may be cancelled. Other servers get an immediate close, because an unused connection may occupy
    one of their few threads.
    """
    return b"aiohttp" in server
