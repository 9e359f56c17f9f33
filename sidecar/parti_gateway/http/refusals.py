"""The responses that the gateway gives itself. Each one closes the client's connection."""

from http import HTTPStatus
from typing import Final

BAD_RESPONSE: Final = "HANDLER_FAILED"  # the reason in a RESET after which a repeat would not help

# The label `outcome` of the requests' metric, by status.
_OUTCOMES: Final = {
    400: "invalid",
    431: "invalid",
    404: "no_route",
    502: "lost",
    503: "unavailable",
    504: "timed_out",
}


class RefusalError(Exception):
    """A request that gets no response from the server. `text` never contains the client's input."""

    def __init__(self, status: int, reason: str, text: str) -> None:
        super().__init__(text)
        self.status = status
        self.reason = reason
        self.text = text
        self.headers = ""  # further lines for the response's head
        self.grpc_status = 0  # if not 0, a call gets it in place of the one for `status`

    @property
    def outcome(self) -> str:
        """The label under which the request is counted."""
        return _OUTCOMES[self.status]

    def response(self, *, maybe_executed: bool = False, with_body: bool = True) -> bytes:
        """Return the encoded response."""
        body = f"{self.text}\n".encode()
        lines = "Content-Type: text/plain; charset=utf-8\r\n"
        head = self._head(self.status, lines, len(body), maybe_executed=maybe_executed)
        return head + (body if with_body else b"")

    def event_stream(self, origin: str, *, maybe_executed: bool) -> bytes:
        """Return the response for an `EventSource`: a stream without events, with status 200.

        A browser connects again when a stream ends, but never after an error status. A connection
        that closes without a response would become such a status in a proxy.

        A browser also gives up when a CORS check fails. So the page's `origin`, if there is one,
        may read the stream, which then omits the error's text.
        """
        comment = f"{self.status}" if origin else f"{self.status} {self.text}"
        lines = "Content-Type: text/event-stream; charset=utf-8\r\n"
        if origin:
            lines += f"Access-Control-Allow-Origin: {origin}\r\n"
            lines += "Access-Control-Allow-Credentials: true\r\n"
        body = f": {comment}\nretry: 1000\n\n".encode()
        return self._head(200, lines, len(body), maybe_executed=maybe_executed) + body

    def _head(self, status: int, lines: str, length: int, *, maybe_executed: bool) -> bytes:
        retry = "Retry-After: 1\r\n" if status == HTTPStatus.SERVICE_UNAVAILABLE else ""
        return (
            f"HTTP/1.1 {status} {HTTPStatus(status).phrase}\r\n"
            f"Parti-Reason: {self.reason}\r\n"
            f"Parti-Executed: {'unknown' if maybe_executed else 'no'}\r\n{retry}{self.headers}"
            f"{lines}Cache-Control: no-store\r\n"
            f"Content-Length: {length}\r\nConnection: close\r\n\r\n"
        ).encode()


def invalid(text: str) -> RefusalError:
    """Return the refusal of a malformed or ambiguous request."""
    return RefusalError(400, "INVALID_ARGUMENT", text)


def too_large(text: str) -> RefusalError:
    """Return the refusal of an oversized request head."""
    return RefusalError(431, "INVALID_ARGUMENT", text)


def no_route() -> RefusalError:
    """Return the refusal of a path that the gateway does not serve."""
    return RefusalError(404, "INVALID_ARGUMENT", "the gateway has no route for this path")


def unavailable(reason: str, text: str) -> RefusalError:
    """Return the refusal of a request that the server has not received."""
    return RefusalError(503, reason, text)


def timed_out(text: str) -> RefusalError:
    """Return the failure of a request whose deadline has passed. Only an origin may use it."""
    return RefusalError(504, "DEADLINE_EXCEEDED", text)


def lost(reason: str, text: str) -> RefusalError:
    """Return the failure of a request that the server may have executed."""
    return RefusalError(502, reason, text)
