"""The page's controls: drain, uncordon, move and unpin, as calls of the leader's admin API.

Only the page itself may give an order. A browser says in `Origin` where a request comes from, and
the page of another site cannot send JSON without asking first, which is never granted.
"""

from __future__ import annotations

import logging
from http import HTTPStatus
from typing import Annotated, Final, Literal

import msgspec
from google.protobuf.message import Message

from parti_common.logs import event
from parti_proto import admin_pb2
from parti_shard.errors import Executed, PartiError
from parti_sidecar.host.host import Host
from parti_sidecar.http_api.exchange import HttpRequest, HttpResponse, json_response
from parti_sidecar.http_api.local_callers import why_stranger
from parti_sidecar.peer_api.leader_calls import LeaderCalls

_INTENTS: Final = {"drain": admin_pb2.INTENT_DRAIN, "uncordon": admin_pb2.INTENT_NONE}

_log = logging.getLogger(__name__)


class Order(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """What a button sends."""

    action: Literal["drain", "uncordon", "move", "unpin"]
    member: Annotated[str, msgspec.Meta(pattern=r"\A(?!0{16})[0-9a-f]{16}\Z")]
    partition: Annotated[int, msgspec.Meta(ge=0, lt=1 << 32)] | None = None

    def __post_init__(self) -> None:
        if self.partition is None and self.action not in _INTENTS:
            raise ValueError("name a partition")


class Controls:
    """Takes orders if it is `enabled`; each one leaves a line in the log here and at the leader."""

    def __init__(self, host: Host, *, enabled: bool) -> None:
        self.enabled = enabled
        self._host = host
        self._leader = LeaderCalls(host)

    async def answer(self, request: HttpRequest) -> HttpResponse:
        why = self._why_not(request)
        if why:
            return _said(HTTPStatus.FORBIDDEN, why)
        try:
            order = msgspec.json.decode(request.body, type=Order)
        except (msgspec.DecodeError, UnicodeDecodeError) as error:
            return _said(HTTPStatus.BAD_REQUEST, str(error))
        try:
            await self._carry_out(order, f"page of member {self._host.me:016x} ({request.peer})")
        except PartiError as error:
            if error.failure.executed is Executed.NO:
                return _said(HTTPStatus.CONFLICT, f"refused: {error.failure.message}")
            return _said(HTTPStatus.GATEWAY_TIMEOUT, f"outcome unknown: {error.failure.message}")
        return _said(HTTPStatus.OK, "accepted")

    def _why_not(self, request: HttpRequest) -> str:
        headers = dict(request.headers)
        origin = headers.pop("origin", "")
        if why := why_stranger(msgspec.structs.replace(request, headers=headers)):
            return why
        own = f"http://{headers['host']}"
        if origin != own or headers.get("content-type") != "application/json":
            return "only the sidecar's own page gives orders: use the command `parti`"
        return "" if self.enabled else "the controls are off: see the setting page_controls"

    async def _carry_out(self, order: Order, caller: str) -> None:
        method, request, reply = _call_of(order)
        outcome = "CANCELLED"
        try:
            await self._leader.order(method, request, reply, caller)
            outcome = "done"
        except PartiError as error:
            outcome = error.failure.reason.name
            raise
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


def _call_of(order: Order) -> tuple[str, Message, type[Message]]:
    member = int(order.member, 16)
    if order.action in _INTENTS:
        intent = admin_pb2.SetIntentRequest(member_id=member, intent=_INTENTS[order.action])
        return "/parti.v1.Admin/SetIntent", intent, admin_pb2.SetIntentReply
    place = member if order.action == "move" else 0
    move = admin_pb2.MoveRequest(partition=order.partition, to_member=place)
    return "/parti.v1.Admin/Move", move, admin_pb2.MoveReply


def _said(status: HTTPStatus, text: str) -> HttpResponse:
    return json_response(status, {"message": text})
