"""Requests and routes for the tests of the gateway's HTTP."""

from parti_common.formats.gateway_routes import routes_from_flags
from parti_gateway.http.requests import Request, RequestReader
from parti_gateway.http.routing import Routes

ROUTES = Routes(
    routes_from_flags(
        [
            "/docs/{key}",
            r"/n/{key},pattern=[1-9]\d*",
            "/h,header=X-Tenant",
            "/q,query=doc_id",
            "/c,cookie=sid",
            "/m,query=id,mint",
            "/,local",
        ]
    )
)


def parsed(target: str, *headers: str) -> Request:
    lines = [f"GET {target} HTTP/1.1", "Host: a", *headers, "", ""]
    return Request("\r\n".join(lines).encode())


POST = b"POST /a HTTP/1.1\r\nHost: a\r\n"


def forwarded(pieces: list[bytes]) -> tuple[list[bytes], RequestReader]:
    """Return the complete requests as the server would get them. Raises RefusalError."""
    reader, done, current = RequestReader(), [], None
    for piece in pieces:
        reader.pending += piece
        while True:
            if current is None:
                if (request := reader.read_head()) is None:
                    break
                current = request.forwarded(b"caller") + b"\r\n"
            if reader.in_body:
                current += reader.read_body()
            if reader.in_body:
                break
            done.append(current)
            current = None
    return done, reader
