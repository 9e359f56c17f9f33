"""The page's section on entities: it lists, shows and calls them by sending messages.

Nothing is sent unless this sidecar's worker serves entities, because another worker would take an
inspection for an ordinary message. Calls need the setting that enables the page's controls.
"""

import asyncio
import logging
from collections.abc import Callable
from http import HTTPStatus
from typing import Final, Literal
from urllib.parse import quote, urlencode

import msgspec

from parti_common.logs import event
from parti_server.http.exchange import (
    Direct,
    HttpRequest,
    HttpResponse,
    Routes,
    json_response,
)
from parti_shard.errors import Failure, PartiError
from parti_shard.ids import BY_KEY
from parti_sidecar.app_api.unary_sends import UnarySends
from parti_sidecar.app_api.unary_values import Outcome, SendRequest
from parti_sidecar.http_api.entities import outcomes
from parti_sidecar.http_api.entities.requests import PATH
from parti_sidecar.http_api.live.controls import CONTROLS_OFF, why_not_own_page

TIMEOUT_MS: Final = 10_000

_log = logging.getLogger(__name__)


class Question(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """What the page asks. `arguments` is the JSON text of a call's arguments."""

    action: Literal["setup", "kinds", "keys", "state", "reminders", "call"]
    kind: str = ""
    key: str = ""
    after: tuple[str, str] = ("", "")
    method: str = ""
    arguments: str = ""


class EntitiesSection:
    """Serves `POST /live/entities`. `call_route` is the handler of the sidecar's call route."""

    def __init__(
        self, sends: UnarySends, call_route: Direct, served: Callable[[], bool], *, controls: bool
    ) -> None:
        self.routes: Routes = {"/live/entities": {"POST": self._answer}}
        self._sends = sends
        self._call_route = call_route
        self._served = served
        self._controls = controls

    async def _answer(self, request: HttpRequest) -> HttpResponse:
        if why := why_not_own_page(request):
            return json_response(HTTPStatus.FORBIDDEN, {"message": why})
        try:
            question = msgspec.json.decode(request.body, type=Question)
        except (msgspec.DecodeError, UnicodeDecodeError) as error:
            return json_response(HTTPStatus.BAD_REQUEST, {"message": str(error)})
        if question.action == "setup":
            setup = {"served": self._served(), "controls": self._controls}
            return json_response(HTTPStatus.OK, setup)
        if not self._served():
            return outcomes.not_found("the worker of this sidecar serves no entities")
        if question.action != "call":
            return _indented(outcomes.response_for(outcomes.interpret(await self._ask(question))))
        if not self._controls:
            return json_response(HTTPStatus.FORBIDDEN, {"message": CONTROLS_OFF})
        return _indented(await self._call(request, question))

    async def _ask(self, question: Question) -> Outcome | Failure:
        query = {"key": question.key or None, "after": question.after}
        payload = {"call": question.kind, "inspect": question.action, "kwargs": query}
        key = (question.key or question.kind or question.action).encode()
        try:
            return await self._sends.send(
                SendRequest(BY_KEY, key, msgspec.json.encode(payload), TIMEOUT_MS, idempotent=True)
            )
        except PartiError as error:
            return error.failure

    async def _call(self, request: HttpRequest, question: Question) -> HttpResponse:
        path = f"{PATH}{quote(question.kind, safe='')}/{quote(question.method, safe='')}"
        query = urlencode({"key": question.key, "timeout_ms": TIMEOUT_MS})
        headers, body = {"host": request.headers["host"]}, question.arguments.encode()
        event(_log, "page call", peer=request.peer, kind=question.kind, method=question.method)
        answer: asyncio.Future[HttpResponse] = asyncio.get_running_loop().create_future()
        self._call_route.take(
            HttpRequest("POST", path, query, headers, body, request.peer), answer.set_result
        )
        return await asyncio.shield(answer)


def _indented(response: HttpResponse) -> HttpResponse:
    """Indent the JSON here, because parsing it in the browser would round large integers."""
    return msgspec.structs.replace(response, body=msgspec.json.format(response.body))
