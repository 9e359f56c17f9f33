"""`POST /v1/entities/{Kind}/{method}`: sends a call until it is answered or its time is up.

Every call has an id, so sending it again is safe. Messages are not marked idempotent: the router
would then repeat them itself, and a refusal of its repeat would hide that the first may have run.
"""

from __future__ import annotations

import asyncio
import random
from collections.abc import Callable
from typing import Final
from urllib.parse import quote

import msgspec

from parti_shard.errors import Executed, Failure, PartiError
from parti_shard.ids import BY_KEY
from parti_sidecar.app_api.unary_sends import Outcome, SendRequest, UnarySends
from parti_sidecar.http_api import queries
from parti_sidecar.http_api.data import DataPaths
from parti_sidecar.http_api.entities import outcomes
from parti_sidecar.http_api.entities.requests import (
    DEPTH_MAX,
    ID_HEADER,
    PATH,
    EntityCall,
    read_call,
)
from parti_sidecar.http_api.exchange import HttpRequest, HttpResponse, MixedRoutes, Respond

PAUSE_S: Final = 0.02  # before the second attempt; doubles each time, with jitter
PAUSE_S_MAX: Final = 1.0
# An attempt with less time is not made: its timeout would turn "not executed" into "unknown".
ATTEMPT_S_MIN: Final = 0.1


class EntityCalls:
    """The call route. Each depth has its own stream, so that no call queues behind its callers."""

    def __init__(self, paths: DataPaths, new_sends: Callable[[], UnarySends]) -> None:
        self.post = paths.guard_direct(self._post, _depth)
        self.routes: MixedRoutes = {PATH: {"POST": self.post}}
        self._sends = [new_sends() for _ in range(DEPTH_MAX + 1)]
        self._given_up = False
        paths.on_stranded.append(self._give_up)

    def _post(self, request: HttpRequest, respond: Respond) -> None:
        call = read_call(request)
        if call is None:
            respond(outcomes.not_found(f"the path must have the form {PATH}Kind/method"))
        else:
            Attempts(call, self._sends[call.envelope.depth], self._has_given_up, respond).send()

    def _has_given_up(self) -> bool:
        return self._given_up

    def _give_up(self, failure: Failure) -> None:
        self._given_up = True
        for sends in self._sends:
            sends.give_up(failure)


class Attempts:
    """The attempts of one call. `respond` is called once."""

    def __init__(
        self,
        call: EntityCall,
        sends: UnarySends,
        has_given_up: Callable[[], bool],
        respond: Respond,
    ) -> None:
        self._call = call
        self._payload = msgspec.json.encode(call.envelope)
        self._sends = sends
        self._has_given_up = has_given_up
        self._respond = respond
        self._loop = asyncio.get_running_loop()
        self._deadline_s = self._loop.time() + call.timeout_ms / 1000
        self._pause_s = PAUSE_S
        self._doubt: Failure | None = None

    def send(self) -> None:
        """Make one attempt."""
        left_ms = max(1, round((self._deadline_s - self._loop.time()) * 1000))
        message = SendRequest(BY_KEY, self._call.key, self._payload, left_ms, self._call.headers)
        try:
            self._sends.submit(message, self._ended)
        except PartiError as error:
            self._ended(error.failure)

    def _ended(self, outcome: Outcome | Failure) -> None:
        result = outcomes.interpret(outcome)
        if not (isinstance(result, Failure) and outcomes.may_pass(result)):
            self._finish(result)
            return
        if result.executed is not Executed.NO:
            self._doubt = result
        pause_s = self._pause_s * random.uniform(0.5, 1.0)  # noqa: S311 - jitter
        self._pause_s = min(2 * self._pause_s, PAUSE_S_MAX)
        if self._loop.time() + pause_s + ATTEMPT_S_MIN > self._deadline_s:
            self._finish(result)
        else:
            self._loop.call_later(pause_s, self._repeat, result)

    def _repeat(self, last: Failure) -> None:
        if self._has_given_up():
            self._finish(last)
        else:
            self.send()

    def _finish(self, result: outcomes.Answer | Failure) -> None:
        response = outcomes.response_for(result, self._doubt)
        headers = (*response.headers, (ID_HEADER, quote(self._call.envelope.id, safe="")))
        self._respond(HttpResponse(response.status, response.body, response.content_type, headers))


def _depth(request: HttpRequest) -> int:
    """Return the request's depth, or 0 if it is wrong; `read_call` then refuses the request."""
    if "depth=" not in request.query:
        return 0
    try:
        depth = queries.number(queries.parse_query(request.query).get("depth", "0"), "depth")
    except PartiError:
        return 0
    return min(depth, DEPTH_MAX)
