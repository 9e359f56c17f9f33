"""The page's section on entities: it lists, shows and calls them by sending messages.

Nothing is sent unless this sidecar's worker serves entities, because another worker would take an
inspection for an ordinary message. Calls need the setting that enables the page's controls.
"""

import asyncio
import logging
from collections.abc import Callable, Sequence
from http import HTTPStatus
from typing import Annotated, Final, Literal
from urllib.parse import quote, urlencode

import msgspec
from msgspec.structs import replace

from parti_common.clocks import wall_clock_unix_ms
from parti_common.formats.entity_calls import status_in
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
from parti_sidecar.http_api.live.reminders import GROUPS, Row, reminder_table

TIMEOUT_MS: Final = 10_000
# A page of reminders asks for no further rows after either limit.
PAGE_ROWS: Final = 100
PAGE_S: Final = 5.0

_log = logging.getLogger(__name__)


class Question(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """What the page asks. `arguments` is the JSON text of a call's arguments."""

    action: Literal["setup", "kinds", "keys", "state", "reminders", "call"]
    kind: str = ""
    key: str = ""
    after: tuple[str, str] = ("", "")
    group: Annotated[int, msgspec.Meta(ge=0, lt=len(GROUPS))] = 0  # in which `after` continues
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
        if question.action == "reminders":
            return await self._reminders(question)
        if question.action != "call":
            return _indented(await self._inspect(question))
        if not self._controls:
            return json_response(HTTPStatus.FORBIDDEN, {"message": CONTROLS_OFF})
        return _indented(await self._call(request, question))

    async def _reminders(self, question: Question) -> HttpResponse:
        """Return the next rows as a table, and the `group` and `after` of the page after it."""
        rows: list[Row] = []
        now_s, group, after = asyncio.get_running_loop().time, question.group, question.after
        until_s = now_s() + PAGE_S
        while True:
            response = await self._inspect(replace(question, after=after), GROUPS[group])
            if response.status != HTTPStatus.OK:
                return response
            page = msgspec.json.decode(response.body)
            rows += (row for row in page["items"] if status_in(row) in GROUPS[group])
            group, after = (group, page["after"]) if page["after"] else (group + 1, ("", ""))
            if group == len(GROUPS) or len(rows) >= PAGE_ROWS or now_s() >= until_s:
                break
        html = reminder_table(question.kind, rows, wall_clock_unix_ms()) if rows else ""
        more = {"group": group, "after": after} if group < len(GROUPS) else {}
        return json_response(HTTPStatus.OK, {"html": html, **more})

    async def _inspect(self, question: Question, statuses: Sequence[str] = ()) -> HttpResponse:
        return outcomes.response_for(outcomes.interpret(await self._ask(question, statuses)))

    async def _ask(self, question: Question, statuses: Sequence[str]) -> Outcome | Failure:
        query = {"key": question.key or None, "after": question.after}
        payload = {
            "call": question.kind,
            "inspect": question.action,
            "args": statuses,
            "kwargs": query,
        }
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
    return replace(response, body=msgspec.json.format(response.body))
