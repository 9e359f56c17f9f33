"""`Router.Send` without a task, for small requests on the built-in gRPC server.

Statuses and metrics are those that `RpcGuard` gives the coroutine handler.
"""

from __future__ import annotations

import asyncio
import logging
from functools import partial

from parti_common.logs import event
from parti_proto import app_pb2
from parti_shard.errors import Executed, Failure, PartiError, Reason
from parti_sidecar.app_api.router_service import RouterService
from parti_sidecar.rpc.grpc_streams import decoded
from parti_sidecar.rpc.http2_call import Call
from parti_sidecar.rpc.meter import RpcMeter
from parti_sidecar.rpc.status import INTERNAL_TEXT, status_of

log = logging.getLogger(__name__)

SEND_PATH = "/parti.v1.Router/Send"
_RPC = "Router.Send"


class SendShortcut:
    """Handles `Router.Send` calls on the built-in gRPC server directly, through callbacks."""

    def __init__(self, router: RouterService, meter: RpcMeter) -> None:
        self._router = router
        self._meter = meter

    def __call__(self, data: bytes, call: Call) -> None:
        started = self._meter.begin(_RPC)
        answer = partial(self._answer, call, started)
        try:
            message_id = self._router.submit(decoded(app_pb2.SendRequest, data), call, answer)
        except PartiError as error:
            answer(error.failure)
        except Exception as bug:  # noqa: BLE001  # logged with its traceback
            self._meter.bugs += 1
            event(log, "rpc handler failed", level=logging.ERROR, error=bug, rpc=_RPC)
            answer(Failure(Reason.INTERNAL, Executed.UNKNOWN, INTERNAL_TEXT))
        else:
            call.on_cancel = partial(self._cancel_soon, message_id, started)

    def _answer(self, call: Call, started: float, result: app_pb2.SendReply | Failure) -> None:
        if isinstance(result, Failure):
            code, text, details = status_of(result)
            call.fail(code.value[0], text, details)
            self._meter.finish(_RPC, started, result.reason.name)
        else:
            call.reply(result.SerializeToString())
            self._meter.finish(_RPC, started)

    def _cancel_soon(self, message_id: int, started: float) -> None:
        """Cancel in the next loop iteration, when the message's batch has reached the router."""
        asyncio.get_running_loop().call_soon(self._cancel, message_id, started)

    def _cancel(self, message_id: int, started: float) -> None:
        if self._router.cancel(message_id):
            self._meter.finish(_RPC, started, "CANCELLED")
