"""Routes for the key-value store and for messages, with access control and a concurrency limit.

The port may be open to the network for Kubernetes probes. These routes therefore serve only local
clients, and refuse cross-site requests from a local browser.
"""

import asyncio
from collections.abc import Awaitable, Callable, Mapping
from contextlib import aclosing
from functools import partial
from http import HTTPStatus

from msgspec.structs import replace

from parti_server.http.exchange import (
    Direct,
    HttpRequest,
    HttpResponse,
    MixedRoutes,
    Opener,
    Pieces,
    Respond,
    Routes,
    Streaming,
    failure_response,
    json_response,
)
from parti_server.http.local_callers import why_not_local
from parti_server.http.queries import Query, parse_query
from parti_shard.errors import Executed, Failure, PartiError, Reason
from parti_shard.origin.reserve import SLOW_KEYS_FROM
from parti_sidecar.app_api.send_stream import LEAVING
from parti_sidecar.app_api.unary_sends import UnarySends
from parti_sidecar.http_api.batches import Batches
from parti_sidecar.http_api.sending import Sending
from parti_sidecar.http_api.store import KV_PATH, StorePaths
from parti_sidecar.http_api.streaming import stream_reply
from parti_sidecar.kv_api.calls import KvCalls

_STRANDED = Failure(
    Reason.NO_LEADER, Executed.UNKNOWN, "this sidecar is stopping and no other member can answer"
)

Answer = Callable[[HttpRequest, Query], Awaitable[HttpResponse | Pieces]]
# These routes have places beyond those of the deepest entity call, so that other requests cannot
# keep a holder from renewing or releasing its lock.
_HOLDER_PATHS = ("/v1/lock/renew", "/v1/lock/release")
_HOLDER_DEPTH = 8


class DataPaths:
    """The routes that read or write the store or send messages.

    `unanswered_max` is below the server's connection limit, which leaves room for probes. An open
    watch counts towards it, because it occupies a connection.
    """

    def __init__(self, calls: KvCalls, sends: UnarySends, unanswered_max: int = 48) -> None:
        store, sending = StorePaths(calls), Sending(sends)
        one_key = {
            "GET": self._guarded(store.get),
            "PUT": self._guarded(store.put),
            "DELETE": self._guarded(store.delete),
        }
        self.routes: MixedRoutes = {
            KV_PATH: one_key,
            KV_PATH.rstrip("/"): one_key,
            "/v1/send": {"POST": self._direct(sending.post)},
            "/v1/send-many": {"POST": self._direct(Batches(sends).post)},
            "/v1/stream": {"POST": self.streamed(partial(stream_reply, sends))},
            "/set": {"GET": self._guarded(store.query_set)},
            "/get": {"GET": self._guarded(store.query_get)},
            "/send": {"GET": self._direct(sending.get)},
        }
        # Called when this sidecar is stopping and no other member can answer its messages.
        self.on_stranded: list[Callable[[Failure], None]] = [sends.give_up]
        self._unanswered = 0
        self._watches = 0
        self._unanswered_max = unanswered_max
        self._store_waits: set[asyncio.Timeout] = set()
        self._leaving = False
        self._left = asyncio.Event()

    def guard(self, answers: Mapping[str, Mapping[str, Answer]]) -> Routes:
        """Return further routes under the same access control, limit and shutdown."""
        return {
            path: {
                method: self._guarded(answer, _HOLDER_DEPTH if path in _HOLDER_PATHS else 0)
                for method, answer in methods.items()
            }
            for path, methods in answers.items()
        }

    def guard_direct(
        self, send: Callable[[HttpRequest, Respond], None], depth: Callable[[HttpRequest], int]
    ) -> Direct:
        """Guard a callback handler whose requests may be waited for by `depth` other requests."""
        return self._direct(send, depth)

    async def leave(self, stranded: Callable[[], Awaitable[object]]) -> None:
        """Refuse new requests and wait until all accepted ones are answered.

        `stranded` completes when no other member can answer them; they then fail at once.
        """
        self._leaving = True
        self._check_left()
        giving_up = asyncio.ensure_future(self._give_up_after(stranded))
        try:
            await self._left.wait()
        finally:
            giving_up.cancel()

    async def _give_up_after(self, stranded: Callable[[], Awaitable[object]]) -> None:
        await stranded()
        for give_up in self.on_stranded:
            give_up(_STRANDED)
        for timeout in self._store_waits:
            timeout.reschedule(asyncio.get_running_loop().time())

    def _admit(self, request: HttpRequest, depth: int = 0) -> HttpResponse | None:
        """Count the request as pending and return None, or return the response that refuses it."""
        reason = why_not_local(request)
        if reason:
            return json_response(HTTPStatus.FORBIDDEN, {"message": reason})
        if self._leaving:
            return failure_response(LEAVING)
        # Each depth has further places, so that callers cannot use up those of their callees.
        places = self._unanswered_max + depth * (self._unanswered_max // 24)
        if self._unanswered + self._watches >= places:
            text = f"{self._unanswered_max} requests and watches are already pending: retry later"
            return failure_response(Failure(Reason.OVERLOADED, Executed.NO, text))
        self._unanswered += 1
        return None

    def _with_fullness(self, request: HttpRequest) -> HttpRequest:
        """Mark a request that takes one of the last places, which slow targets must not get (G6).

        With the header `Parti-Crowded`, a client says that its own pool is nearly used up.
        """
        fullness = (self._unanswered + self._watches) / self._unanswered_max
        if "parti-crowded" in request.headers:
            fullness = 1.0
        return replace(request, fullness=fullness) if fullness > SLOW_KEYS_FROM else request

    def _direct(
        self,
        send: Callable[[HttpRequest, Respond], None],
        depth: Callable[[HttpRequest], int] | None = None,
    ) -> Direct:
        def take(request: HttpRequest, respond: Respond) -> None:
            def answered(response: HttpResponse) -> None:
                self._unanswered -= 1
                respond(response)
                self._check_left()

            refusal = self._admit(request, depth(request) if depth else 0)
            if refusal is not None:
                respond(refusal)
                return
            try:
                send(self._with_fullness(request), answered)
            except PartiError as error:
                answered(failure_response(error.failure))
            except Exception:
                # Stop counting the request as unanswered; the server responds to it with 500.
                self._unanswered -= 1
                raise

        return Direct(take)

    def streamed(
        self,
        serve: Callable[[HttpRequest], Pieces],
        depth: Callable[[HttpRequest], int] | None = None,
    ) -> Streaming:
        """Return a handler under the same access control, limit and shutdown as the other routes.

        `serve` may raise PartiError until it has yielded its response.
        """

        async def handler(request: HttpRequest) -> Pieces:
            refusal = self._admit(request, depth(request) if depth else 0)
            if refusal is not None:
                yield refusal
                return
            try:
                async with aclosing(serve(self._with_fullness(request))) as pieces:
                    async for piece in pieces:
                        yield piece
                        del piece  # an idle stream must not keep its last event
            except PartiError as error:
                yield failure_response(error.failure)
            finally:
                self._unanswered -= 1
                self._check_left()

        return Streaming(handler)

    def _guarded(self, answer: Answer, depth: int = 0) -> Opener:
        async def handler(request: HttpRequest) -> HttpResponse | Pieces:
            refusal = self._admit(request, depth)
            if refusal is not None:
                return refusal
            timeout = asyncio.timeout(None)
            self._store_waits.add(timeout)
            try:
                async with timeout:
                    result = await answer(request, parse_query(request.query))
                return result if isinstance(result, HttpResponse) else self._counted(result)
            except TimeoutError:
                return failure_response(_STRANDED)
            except PartiError as error:
                return failure_response(error.failure)
            finally:
                self._store_waits.remove(timeout)
                self._unanswered -= 1
                self._check_left()

        return handler

    async def _counted(self, watch: Pieces) -> Pieces:
        self._watches += 1
        try:
            async with aclosing(watch):
                async for piece in watch:
                    yield piece
                    del piece  # an idle watch must not keep its last event
        finally:
            self._watches -= 1

    def _check_left(self) -> None:
        if self._leaving and not self._unanswered:
            self._left.set()
