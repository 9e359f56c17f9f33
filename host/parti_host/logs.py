"""Gives the application the bounds and entries of logs, and takes a turn's changes to them.

Entries are read from a loopback listener of the host. They must not pass through the sidecar,
because a move holds new messages back while it waits for the very turn that reads.
"""

import asyncio
import secrets
from dataclasses import dataclass
from http import HTTPStatus
from typing import Final

from parti.entities._hosting import (
    EntriesDroppedError,
    GiveBack,
    Logs,
    ReadTooLargeError,
    entity_limits,
    entry_as_json,
    json_entry,
    to_json,
)
from parti_host import limits
from parti_host.lines import Line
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
}


@dataclass(slots=True)
class Grant:
    """The permission of one job to read the logs of its entity."""

    token: str
    logs: Logs
    unavailable: str = ""  # why a read failed that may succeed in another attempt of the call


class LogReads:
    """Serves `GET /read` to the jobs that hold a grant."""

    def __init__(self) -> None:
        self._grants: dict[str, Grant] = {}
        self._address = ""
        self._server = HttpServer(entity_limits.CREDITS, entity_limits.LOG_READ_BYTES_MAX)
        self._server.add_routes({"/read": {"GET": self._read}})

    async def start(self) -> None:
        """Listen on a free loopback port."""
        self._address = await self._server.start("127.0.0.1:0")

    async def stop(self) -> None:
        await self._server.stop()

    def grant(self, logs: Logs) -> Grant:
        """Allow reads of these logs until `revoke`."""
        grant = Grant(secrets.token_hex(16), logs)
        self._grants[grant.token] = grant
        return grant

    def revoke(self, grant: Grant) -> None:
        del self._grants[grant.token]

    def fields(self, grant: Grant) -> bytes:
        """Return the fields `logs` and `read` of a request line, each after a comma."""
        logs = grant.logs
        bounds = {x: dict(zip(("first", "end"), logs.bounds(x), strict=True)) for x in logs.names}
        url = f"http://{self._address}/read?token={grant.token}"
        return b',"logs":%b,"read":"%b"' % (to_json(bounds), url.encode())

    async def _read(self, request: HttpRequest) -> HttpResponse:
        query = queries.parse_query(request.query)
        grant = self._grants.get(query.get("token", ""))
        if grant is None:
            return _text(HTTPStatus.FORBIDDEN, "the call that could read this log has ended")
        try:
            async with asyncio.timeout(limits.READ_S_MAX):
                body = await _entries(grant.logs, query)
        except (GiveBack, TimeoutError) as error:
            grant.unavailable = str(error) or "the database did not answer a read of a log in time"
            return _text(HTTPStatus.SERVICE_UNAVAILABLE, grant.unavailable)
        except tuple(_STATUSES) as error:
            return _text(next(y for x, y in _STATUSES.items() if isinstance(error, x)), str(error))
        return HttpResponse(HTTPStatus.OK, body, "application/json")


async def _entries(logs: Logs, query: queries.Query) -> bytes:
    name = queries.required(query, "log")
    start, limit = (queries.number(queries.required(query, x), x) for x in ("start", "limit"))
    if start + limit > (end := logs.bounds(name)[1]):
        raise IndexError(f"cannot read {logs.title(name)} up to {start + limit}: its end is {end}")
    return b'{"entries":[%b]}' % b",".join(
        b'{"version":%d,"value":%b}' % (version, entry_as_json(name, data, logs.entity[0]))
        for version, data in await logs.read(name, start, limit)
    )


def _text(status: HTTPStatus, text: str) -> HttpResponse:
    return HttpResponse(status, f"{text}\n".encode(errors="replace"))


def change_logs(logs: Logs | None, line: Line, *, deleted: bool) -> None:
    """Pass a turn's deletion, appends and drops to the runtime; raise ValueError if wrong."""
    if logs is None:
        if names := [*(line.append or ()), *(line.drop_before or ())]:
            raise ValueError(f"the manifest lists no log {names[0]!r} for this kind")
        return
    if deleted:
        logs.delete()
    for name, values in (line.append or {}).items():
        logs.append(name, *(json_entry(name, value) for value in values))
    for name, position in (line.drop_before or {}).items():
        logs.drop_before(name, position)
