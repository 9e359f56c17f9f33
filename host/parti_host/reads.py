"""Serves the entries of logs and maps to the application's running methods.

Entries are read from a loopback listener of the host. They must not pass through the sidecar,
because a move holds new messages back while it waits for the very turn that reads.
"""

import asyncio
import secrets
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from http import HTTPStatus
from typing import Final

from parti.entities._hosting import (
    EntriesDroppedError,
    GiveBack,
    Logs,
    ReadTooLargeError,
    entity_limits,
)
from parti_host import limits
from parti_host.logs import bounds_field, read_log
from parti_host.maps import counts_field, read_map
from parti_server.http import queries
from parti_server.http.exchange import HttpRequest, HttpResponse
from parti_server.http.server import HttpServer
from parti_shard.errors import PartiError

# The status for each error of a read, the most specific first.
_STATUSES: Final[dict[type[Exception], HTTPStatus]] = {
    EntriesDroppedError: HTTPStatus.GONE,
    ReadTooLargeError: HTTPStatus.REQUEST_ENTITY_TOO_LARGE,
    TypeError: HTTPStatus.UNPROCESSABLE_ENTITY,  # only Python can restore the entry
    IndexError: HTTPStatus.BAD_REQUEST,
    ValueError: HTTPStatus.BAD_REQUEST,
    PartiError: HTTPStatus.BAD_REQUEST,
    RuntimeError: HTTPStatus.FORBIDDEN,  # the call has ended during the read
}


@dataclass(slots=True)
class Grant:
    """The permission of one job to read the logs and maps of its entity."""

    token: str
    logs: Logs
    unavailable: str = ""  # why a read failed that may succeed in another attempt of the call


class EntryReads:
    """Serves `/read` to the jobs that hold a grant: GET for a log, and POST for a map."""

    def __init__(self) -> None:
        self._grants: dict[str, Grant] = {}
        self._address = ""
        self._server = HttpServer(entity_limits.CREDITS, entity_limits.LOG_READ_BYTES_MAX)
        self._server.add_routes({"/read": {"GET": self._get, "POST": self._post}})

    async def start(self) -> None:
        """Listen on a free loopback port."""
        self._address = await self._server.start("127.0.0.1:0")

    async def stop(self) -> None:
        await self._server.stop()

    def grant(self, logs: Logs) -> Grant:
        """Allow reads of these logs and maps until `revoke`."""
        grant = Grant(secrets.token_hex(16), logs)
        self._grants[grant.token] = grant
        return grant

    def revoke(self, grant: Grant) -> None:
        del self._grants[grant.token]

    def fields(self, grant: Grant) -> bytes:
        """Return the fields `logs`, `maps` and `read` of a request line, each after a comma."""
        url = f"http://{self._address}/read?token={grant.token}".encode()
        return b'%b%b,"read":"%b"' % (bounds_field(grant.logs), counts_field(grant.logs), url)

    async def _get(self, request: HttpRequest) -> HttpResponse:
        query = queries.parse_query(request.query)
        return await self._respond(query, lambda logs: read_log(logs, query))

    async def _post(self, request: HttpRequest) -> HttpResponse:
        query = queries.parse_query(request.query)
        return await self._respond(query, lambda logs: read_map(logs, request.body))

    async def _respond(
        self, query: queries.Query, read: Callable[[Logs], Awaitable[list[bytes]]]
    ) -> HttpResponse:
        grant = self._grants.get(query.get("token", ""))
        if grant is None:
            return _text(HTTPStatus.FORBIDDEN, "the call that could read these entries has ended")
        try:
            async with asyncio.timeout(limits.READ_S_MAX):
                body = b'{"entries":[%b]}' % b",".join(await read(grant.logs))
        except (GiveBack, TimeoutError) as error:
            grant.unavailable = str(error) or "the database did not return entries in time"
            return _text(HTTPStatus.SERVICE_UNAVAILABLE, grant.unavailable)
        except tuple(_STATUSES) as error:
            return _text(next(y for x, y in _STATUSES.items() if isinstance(error, x)), str(error))
        return HttpResponse(HTTPStatus.OK, body, "application/json")


def _text(status: HTTPStatus, text: str) -> HttpResponse:
    return HttpResponse(status, f"{text}\n".encode(errors="replace"))
