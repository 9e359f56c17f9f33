"""Decides when a connection closes after a chunked event stream, for both HTTP/1.1 clients.

It is never reused. Some servers, such as llama.cpp's, close it then without announcing it. Others
do so when the handler's remaining work fails, or make the next request wait for that work.
"""

from __future__ import annotations


def closes_late(connection: bytes, server: bytes) -> bool:
    """Return whether the connection must stay open, by the headers `Connection` and `Server`.

    After a close, Sanic cancels a handler that is still working, and aiohttp's can no longer read
    the request. Sanic promises keep-alive and does not name itself. Other servers get an immediate
    close, because an unused connection may occupy one of their few threads or count toward a limit.
    """
    return b"aiohttp" in server or (not server and b"keep-alive" in connection.lower())
