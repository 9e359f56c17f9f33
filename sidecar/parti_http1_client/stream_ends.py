"""Decides when a connection closes after a chunked event stream, for both HTTP/1.1 clients.

It is never reused. Some servers, such as llama.cpp's, close it then without announcing it. Others
do so when the handler's remaining work fails, or make the next request wait for that work.
"""


def closes_late(connection: bytes, server: bytes, *, has_date: bool) -> bool:
    """Return whether the connection must stay open, by `Connection`, `Server` and `Date`.

    After a close, Sanic cancels a handler that is still working, and aiohttp's can no longer read
    the request. Sanic promises keep-alive and sends neither `Server` nor `Date`, whereas a server
    that only hides its name still sends the date. Other servers get an immediate close, because an
    unused connection may occupy one of their few threads or count toward a limit.
    """
    is_sanic = not server and not has_date and b"keep-alive" in connection.lower()
    return is_sanic or b"aiohttp" in server
