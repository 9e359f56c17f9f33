"""Requests, answers and routes of the HTTP port, as handlers see them."""

from __future__ import annotations

import json
from collections.abc import AsyncGenerator, Awaitable, Callable, Mapping
from http import HTTPStatus

import msgspec

from parti_shard.errors import Failure, Reason

BINARY = "application/octet-stream"

_STATUSES = {
    Reason.PAYLOAD_TOO_LARGE: HTTPStatus.REQUEST_ENTITY_TOO_LARGE,
    Reason.CONFLICT: HTTPStatus.CONFLICT,
    Reason.OVERLOADED: HTTPStatus.TOO_MANY_REQUESTS,
    Reason.PARKING_FULL: HTTPStatus.TOO_MANY_REQUESTS,
    Reason.STORE_FULL: HTTPStatus.INSUFFICIENT_STORAGE,
    Reason.DEADLINE_EXCEEDED: HTTPStatus.GATEWAY_TIMEOUT,
    Reason.CONNECTION_LOST: HTTPStatus.BAD_GATEWAY,
    Reason.OWNER_LOST: HTTPStatus.BAD_GATEWAY,
    Reason.WORKER_LOST: HTTPStatus.BAD_GATEWAY,
    Reason.HANDLER_FAILED: HTTPStatus.BAD_GATEWAY,
    Reason.INTERNAL: HTTPStatus.INTERNAL_SERVER_ERROR,
}


class HttpRequest(msgspec.Struct, frozen=True):
    """What a handler gets: all of it, the body read to its end."""

    method: str
    path: str
    query: str
    headers: Mapping[str, str]  # names in lower case
    body: bytes = b""
    peer: str = ""  # the client's IP address
    relayed: bool = False  # a proxy on this machine forwarded it: see `is_relayed`


class HttpResponse(msgspec.Struct, frozen=True):
    """What a handler gives. Headers are written as they are, so none may hold a caller's text."""

    status: int
    body: bytes
    content_type: str = "text/plain; charset=utf-8"
    headers: tuple[tuple[str, str], ...] = ()
    # Follows the body for as long as the caller reads. The handler limits how many there are.
    stream: AsyncGenerator[bytes, None] | None = None


Handler = Callable[[HttpRequest], Awaitable[HttpResponse]]
Respond = Callable[[HttpResponse], None]


class Direct(msgspec.Struct, frozen=True):
    """A handler that costs no task and no timer. It responds once, by a deadline of its own."""

    take: Callable[[HttpRequest, Respond], None]


# path -> method -> handler; HEAD is answered by the handler of GET. A path that ends with a slash,
# but for "/" itself, stands for everything below it.
Routes = Mapping[str, Mapping[str, Handler]]
MixedRoutes = Mapping[str, Mapping[str, Handler | Direct]]


def json_response(
    status: HTTPStatus, body: object, headers: tuple[tuple[str, str], ...] = ()
) -> HttpResponse:
    """An answer for programs."""
    return HttpResponse(status, (json.dumps(body) + "\n").encode(), "application/json", headers)


def plain_response(status: HTTPStatus, *headers: tuple[str, str]) -> HttpResponse:
    """An answer that says no more than its status."""
    return HttpResponse(status, f"{status} {status.phrase}\n".encode(), headers=headers)


def failure_fields(failure: Failure) -> dict[str, str]:
    """What failed, why, and whether it ran."""
    return {
        "reason": failure.reason.name,
        "executed": failure.executed.name,
        "message": failure.message or failure.reason.name,
    }


def failure_response(failure: Failure) -> HttpResponse:
    """The same as an answer. One status stands for several outcomes; the headers say which."""
    default = HTTPStatus.SERVICE_UNAVAILABLE
    if failure.reason <= Reason.CONFLICT:
        default = HTTPStatus.BAD_REQUEST
    headers = (
        ("parti-reason", failure.reason.name),
        ("parti-executed", failure.executed.name.lower()),
    )
    return json_response(_STATUSES.get(failure.reason, default), failure_fields(failure), headers)
