"""The sidecar's HTTP/1.1 server: admits connections and routes requests to handlers.

It uses no web framework, because every pod would pay for its memory (aiohttp: 11 MB of an idle
sidecar's 72 MB budget), and a task and a timer per request cost several times as much as routing
the message.

Invariants:
- Every wait (request, handler, response) has a deadline and every size a limit. Each has its own
  status (408, 413, 429, 431, 504), and closes the connection if its state is unknown.
- Local and remote clients have separate limits, so an application cannot starve the probes.
- A handler's exception is logged with its traceback. The client gets a fixed text, and the server
  continues.
"""

import asyncio
import logging
from collections import Counter
from collections.abc import Coroutine, Mapping
from contextlib import aclosing
from http import HTTPStatus
from typing import Any, cast

from parti_common.logs import event
from parti_common.net.addresses import join_address, split_address
from parti_common.net.handover import start_listening
from parti_common.net.listening_sockets import listening_socket, stop_listening
from parti_server.http.connection import OTHER_ROUTE, REQUEST_TIMEOUT_S, Callers, Connection
from parti_server.http.events import EVENT_STREAM
from parti_server.http.exchange import (
    ByAccept,
    Direct,
    HttpRequest,
    HttpResponse,
    MixedRoutes,
    Opener,
    Pieces,
    Streaming,
    plain_response,
)

CONNECTIONS_MAX = 64  # the most HTTP connections from other machines
LOCAL_CONNECTIONS_MAX = 2_048
# Longer than most clients keep idle connections, so closing one rarely races with a request.
LOCAL_IDLE_S = 300.0
BODY_BYTES_MAX = 1 << 20
HANDLER_TIMEOUT_S = 30.0
LAST_ANSWERS_S = 2.0  # at shutdown, how long clients get to read pending responses
SWEEP_S = 0.25  # interval between checks of all connections' deadlines

_log = logging.getLogger(__name__)


class HttpBindError(Exception):
    """The HTTP address cannot be bound."""

    def __init__(self, address: str, error: OSError) -> None:
        super().__init__(f"cannot listen on {address}: {error.strerror or error}")
        self.address = address


class HttpServer:
    """An HTTP server that serves the added routes between `start` and `stop`."""

    def __init__(
        self, local_connections_max: int = LOCAL_CONNECTIONS_MAX, payload_bytes_max: int = 0
    ) -> None:
        # the number of responses, by route and status
        self.answers: Counter[tuple[str, int]] = Counter()
        self.connections_refused = 0
        self.body_bytes_max = max(BODY_BYTES_MAX, payload_bytes_max)
        self.local = Callers(local_connections_max, LOCAL_IDLE_S)
        self._remote = Callers(CONNECTIONS_MAX, REQUEST_TIMEOUT_S)
        self._routes: dict[str, Mapping[str, Opener | Direct | Streaming | ByAccept]] = {}
        self._folders: list[str] = []  # the routes that match every path below them
        self._server: asyncio.Server | None = None
        self._tasks: set[asyncio.Task[None]] = set()
        self._next_sweep: asyncio.TimerHandle | None = None

    @property
    def connections(self) -> list[Connection]:
        return [*self.local.connections, *self._remote.connections]

    def add_routes(self, routes: MixedRoutes) -> None:
        self._routes.update(routes)
        self._folders = [route for route in self._routes if route.endswith("/") and route != "/"]

    async def start(self, address: str) -> str:
        """Start listening and return the bound address, with the actual port if 0 was given."""
        host, port = split_address(address)
        try:
            self._server = await start_listening(
                listening_socket(host, port), lambda: Connection(self), LOCAL_CONNECTIONS_MAX
            )
        except OSError as error:
            raise HttpBindError(address, error) from error
        return join_address(host, self._server.sockets[0].getsockname()[1])

    async def stop(self) -> None:
        """Stop listening, flush pending responses briefly, and close every connection."""
        if self._server is not None:
            await stop_listening(self._server)
        await self._finish_writing()
        if self._next_sweep is not None:
            self._next_sweep.cancel()
        for connection in self.connections:
            connection.abort()
        await asyncio.sleep(0)  # transports close their sockets in the next loop iteration
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)

    async def _finish_writing(self) -> None:
        for _ in range(round(LAST_ANSWERS_S / SWEEP_S)):
            if not any(each.is_writing for each in self.local.connections):
                return
            await asyncio.sleep(SWEEP_S)

    # -- called by connections

    def admit(self, connection: Connection, *, local: bool) -> Callers | None:
        """Add the connection to the local or remote group and return it; None if the group is
        full.
        """
        callers = self.local if local else self._remote
        if len(callers.connections) >= callers.connections_max:
            # Evict an idle connection to make room for the new one, which may be a probe.
            silent = next((each for each in callers.connections if each.is_idle), None)
            if silent is None:
                self.connections_refused += 1
                return None
            silent.abort()
        callers.connections[connection] = None
        if self._next_sweep is None:
            self._next_sweep = asyncio.get_running_loop().call_later(SWEEP_S, self._sweep)
        return callers

    def dispatch(self, request: HttpRequest, connection: Connection) -> None:
        """Route the request to its handler, which calls `connection.respond` exactly once."""
        path, respond = request.path, connection.respond
        route = connection.route = path if path in self._routes else self._prefix_route(path)
        methods = self._routes.get(route)
        if methods is None:
            respond(plain_response(HTTPStatus.NOT_FOUND))
            return
        handler = methods.get("GET" if request.method == "HEAD" else request.method)
        if isinstance(handler, ByAccept):
            wants_events = EVENT_STREAM in request.headers.get("accept", "").lower()
            handler = handler.events if wants_events else handler.plain
        if handler is None:
            allow = ("allow", ", ".join(sorted(methods)))
            respond(plain_response(HTTPStatus.METHOD_NOT_ALLOWED, allow))
        elif isinstance(handler, Direct):
            try:
                handler.take(request, respond)
            except Exception as error:  # noqa: BLE001 - logged; the client gets a 500
                respond(_crashed(request, error))
        elif isinstance(handler, Streaming):
            connection.serve(_stream(_logged(handler.serve(request), request), connection))
        else:
            self.spawn(_run(handler, request, connection))

    def spawn(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        """Run a coroutine as a task that is cancelled when the server stops."""
        task = asyncio.create_task(work, name="http request")
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task

    def _prefix_route(self, path: str) -> str:
        for route in self._folders:
            if path.startswith(route):
                return route
        return OTHER_ROUTE

    def _sweep(self) -> None:
        loop, connections = asyncio.get_running_loop(), self.connections
        self._next_sweep = loop.call_later(SWEEP_S, self._sweep) if connections else None
        now = loop.time()
        for connection in connections:
            if connection.deadline <= now:
                connection.expire()


async def _run(handler: Opener, request: HttpRequest, connection: Connection) -> None:
    try:
        async with asyncio.timeout(HANDLER_TIMEOUT_S):
            response = await handler(request)
    except TimeoutError:
        response = plain_response(HTTPStatus.GATEWAY_TIMEOUT)
    except Exception as error:  # noqa: BLE001 - logged; the client gets a 500
        response = _crashed(request, error)
    if isinstance(response, HttpResponse):
        connection.respond(response)
    else:
        connection.serve(_stream(_logged(response, request), connection))


async def _stream(pieces: Pieces, connection: Connection) -> None:
    """Write a handler's response and its body. It waits after a cancellation, so it stays plain."""
    async with aclosing(pieces):
        response = await anext(pieces)
        assert isinstance(response, HttpResponse), "the response comes first"
        if connection.has_open_body(response):
            connection.respond(response)
            await _write_body(pieces, connection)
            return
    connection.respond_whole(response)


async def _write_body(pieces: Pieces, connection: Connection) -> None:
    try:
        async for piece in pieces:
            if not connection.write_piece(cast("bytes", piece)):
                break
            del piece  # no limit counts it once it is written
            if connection.blocked is not None:
                await connection.blocked.wait()
    finally:
        connection.end_body()


async def _logged(pieces: Pieces, request: HttpRequest) -> Pieces:
    """Yield the handler's output; log its exception, which gives a 500 or ends the body early."""
    responded = False
    try:
        async with aclosing(pieces):
            async for piece in pieces:
                responded = True
                yield piece
                del piece  # an idle stream must not keep its last event
    except Exception as error:  # noqa: BLE001 - logged
        response = _crashed(request, error)
        if not responded:
            yield response


def _crashed(request: HttpRequest, error: Exception) -> HttpResponse:
    event(_log, "http handler failed", level=logging.ERROR, error=error, path=request.path)
    return plain_response(HTTPStatus.INTERNAL_SERVER_ERROR)
