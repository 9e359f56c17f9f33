"""The page's controls: drain, uncordon, move and unpin, sent to the leader's admin API.

Only the page itself may send commands. The `Origin` header must match, and the body must be JSON,
which other sites cannot send without a CORS preflight that this server never grants.
"""

import logging
from http import HTTPStatus
from typing import Annotated, Final, Literal

import msgspec
from google.protobuf.message import Message

from parti_common.logs import event
from parti_common.text.pins import can_move, move_text
from parti_proto import admin_pb2
from parti_server.http.exchange import HttpRequest, HttpResponse, json_response
from parti_server.http.local_callers import why_not_local
from parti_shard.errors import Executed, PartiError
from parti_shard.ids import MemberId
from parti_sidecar.app_api.table_messages import member_name, table_of
from parti_sidecar.peer_api.leader_calls import LeaderCalls
from parti_sidecar.running.sidecar import RunningSidecar

CONTROLS_OFF: Final = "the controls are off: see the setting page_controls"
_INTENTS: Final = {"drain": admin_pb2.INTENT_DRAIN, "uncordon": admin_pb2.INTENT_NONE}

_log = logging.getLogger(__name__)


class Order(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The JSON command that a button on the page sends."""

    action: Literal["drain", "uncordon", "move", "unpin"]
    member: Annotated[str, msgspec.Meta(pattern=r"\A(?!0{16})[0-9a-f]{16}\Z")]
    partition: Annotated[int, msgspec.Meta(ge=0, lt=1 << 32)] | None = None
    force: bool = False  # drain even the last member that can serve

    def __post_init__(self) -> None:
        if self.partition is None and self.action not in _INTENTS:
            raise ValueError("name a partition")


class Controls:
    """Executes the page's commands if `enabled`. Each is logged here and at the leader."""

    def __init__(self, sidecar: RunningSidecar, *, enabled: bool) -> None:
        self.enabled = enabled
        self._sidecar = sidecar
        self._leader = LeaderCalls(sidecar)

    async def answer(self, request: HttpRequest) -> HttpResponse:
        why = why_not_own_page(request) or ("" if self.enabled else CONTROLS_OFF)
        if why:
            return _message_response(HTTPStatus.FORBIDDEN, why)
        try:
            order = msgspec.json.decode(request.body, type=Order)
        except (msgspec.DecodeError, UnicodeDecodeError) as error:
            return _message_response(HTTPStatus.BAD_REQUEST, str(error))
        try:
            caller = f"page of member {self._sidecar.me:016x} ({request.peer})"
            reply = await self._execute(order, caller)
        except PartiError as error:
            if error.failure.executed is Executed.NO:
                return _message_response(HTTPStatus.CONFLICT, f"refused: {error.failure.message}")
            return _message_response(
                HTTPStatus.GATEWAY_TIMEOUT, f"outcome unknown: {error.failure.message}"
            )
        if isinstance(reply, admin_pb2.MoveReply):
            return self._moved(order, reply)
        return _message_response(HTTPStatus.OK, "accepted")

    def _moved(self, order: Order, reply: admin_pb2.MoveReply) -> HttpResponse:
        """Describe a move as `parti move` does. The status is 202 if the pin may have to wait."""
        assert order.partition is not None, "an order is validated"
        if order.action == "unpin":
            return _message_response(HTTPStatus.OK, move_text(order.partition, None, reply))
        name = member_name(table_of(self._sidecar), MemberId(int(order.member, 16)))
        status = HTTPStatus.OK if can_move(reply) else HTTPStatus.ACCEPTED
        return _message_response(status, move_text(order.partition, name or order.member, reply))

    async def _execute(self, order: Order, caller: str) -> Message:
        method, request, reply = _admin_call(order)
        outcome = "CANCELLED"
        try:
            answered = await self._leader.order(method, request, reply, caller)
        except PartiError as error:
            outcome = error.failure.reason.name
            raise
        else:
            outcome = "done"
            return answered
        finally:
            target = " ".join(str(request).split())
            event(
                _log,
                "page order",
                caller=caller,
                action=order.action,
                target=target,
                outcome=outcome,
            )


def why_not_own_page(request: HttpRequest) -> str:
    """Return why a request does not come from this sidecar's page, or "" if it does."""
    headers = dict(request.headers)
    origin = headers.pop("origin", "")
    if why := why_not_local(msgspec.structs.replace(request, headers=headers)):
        return why
    own = f"http://{headers['host']}"
    if origin != own or headers.get("content-type") != "application/json":
        return "only the sidecar's own page may send commands: use the `parti` CLI"
    return ""


def _admin_call(order: Order) -> tuple[str, Message, type[Message]]:
    member = int(order.member, 16)
    if order.action in _INTENTS:
        intent = admin_pb2.SetIntentRequest(
            member_id=member, intent=_INTENTS[order.action], force=order.force
        )
        return "/parti.v1.Admin/SetIntent", intent, admin_pb2.SetIntentReply
    place = member if order.action == "move" else 0
    move = admin_pb2.MoveRequest(partition=order.partition, to_member=place)
    return "/parti.v1.Admin/Move", move, admin_pb2.MoveReply


def _message_response(status: HTTPStatus, text: str) -> HttpResponse:
    return json_response(status, {"message": text})
