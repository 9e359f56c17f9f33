"""The wrapper around every RPC handler: authorization, error statuses, metrics and tracking.

A handler refuses a call by raising PartiError. Any other exception is a bug: it is logged and
counted, and the caller gets a fixed text instead of the exception's message.

Running handlers are tracked because a server's `stop` returns before they have cleaned up; shutdown
waits for `wait_idle`.
"""

import asyncio
import logging
import re
from collections.abc import Awaitable, Callable, Mapping
from functools import partial
from typing import Any, NoReturn

import grpc
import grpc.aio
from google.protobuf.descriptor import MethodDescriptor, ServiceDescriptor
from google.protobuf.message_factory import GetMessageClass

from parti_common.logs import event
from parti_shard.errors import Executed, Failure, PartiError, Reason
from parti_sidecar.rpc.access import CallerLookup, NotAllowedError, audit, check_access
from parti_sidecar.rpc.decoding import decoded_or_stand_in, require_decoded
from parti_sidecar.rpc.large_requests import Reader
from parti_sidecar.rpc.meter import RpcMeter
from parti_sidecar.rpc.status import INTERNAL_TEXT, abort
from parti_sidecar.rpc.stream_errors import StreamBrokenError

log = logging.getLogger(__name__)

# A unary handler takes (request, context); one that reads a stream takes (context).
Handler = Callable[..., Awaitable[Any]]


class RpcGuard:
    """Wraps the handlers of all services of a process. `readers`: see `LargeRequests`."""

    def __init__(self, meter: RpcMeter, readers: Mapping[str, Reader] | None = None) -> None:
        self.meter = meter
        self._readers = readers or {}
        self._running: set[asyncio.Task[Any]] = set()

    def service(
        self, descriptor: ServiceDescriptor, target: object, who: CallerLookup | None = None
    ) -> grpc.GenericRpcHandler:
        """Return a handler that dispatches each RPC to the snake_case method of `target`.

        `who` identifies the caller; without it, calls are not authorized and all are allowed.
        """
        handlers = {
            method.name: self._method_handler(descriptor.name, method, target, who)
            for method in descriptor.methods
        }
        return grpc.method_handlers_generic_handler(descriptor.full_name, handlers)

    async def wait_idle(self, limit_ms: int) -> None:
        """Wait until all handlers have ended; those that do not in time are cancelled."""
        running = self._running - {asyncio.current_task()}
        if not running:
            return
        _, late = await asyncio.wait(running, timeout=limit_ms / 1000)
        for task in late:
            task.cancel()
        if late:
            event(log, "rpc handlers did not end in time", level=logging.ERROR, handlers=len(late))
            await asyncio.wait(late, timeout=limit_ms / 1000)

    def _method_handler(
        self, service: str, method: MethodDescriptor, target: object, who: CallerLookup | None
    ) -> grpc.RpcMethodHandler:
        inner: Handler = getattr(target, snake_case(method.name))
        rpc = f"{service}.{method.name}"
        reads, writes = method.client_streaming, method.server_streaming
        if rpc in self._readers:
            inner, reads = partial(_read_and_handle, self._readers[rpc], inner), True
        guarded = self._guarded(rpc, inner, who)

        async def unary(request: object, context: grpc.aio.ServicerContext) -> object:
            return await guarded(context, request, context)

        async def streaming(_requests: object, context: grpc.aio.ServicerContext) -> object:
            return await guarded(context, context)

        make = {
            (False, False): grpc.unary_unary_rpc_method_handler,
            (False, True): grpc.unary_stream_rpc_method_handler,
            (True, False): grpc.stream_unary_rpc_method_handler,
            (True, True): grpc.stream_stream_rpc_method_handler,
        }[reads, writes]
        return make(
            streaming if reads else unary,
            request_deserializer=decoded_or_stand_in(GetMessageClass(method.input_type)),
            response_serializer=GetMessageClass(method.output_type).SerializeToString,
        )

    def _guarded(self, rpc: str, inner: Handler, who: CallerLookup | None) -> Handler:
        async def guarded(context: grpc.aio.ServicerContext, *arguments: object) -> object:
            task = asyncio.current_task()
            assert task is not None
            self._running.add(task)
            started = self.meter.begin(rpc)
            # Identify the caller now, while its connection is still open.
            caller = who(context) if who is not None else None
            outcome = "CANCELLED"
            try:
                require_decoded(arguments[0])
                if caller is not None:
                    check_access(caller, rpc, arguments[0], context)
                reply = await inner(*arguments)
                outcome = ""
            except NotAllowedError as error:
                outcome = "NOT_ALLOWED"
                await _refuse(context, error.failure, grpc.StatusCode.PERMISSION_DENIED)
            except PartiError as error:
                outcome = error.failure.reason.name
                await _refuse(context, error.failure)
            except grpc.aio.InternalError:  # grpcio fails a write whose reader has left
                await _refuse(context, StreamBrokenError("the stream is closed").failure)
            except Exception as bug:  # noqa: BLE001  # logged with its traceback
                outcome = Reason.INTERNAL.name
                self.meter.bugs += 1
                event(log, "rpc handler failed", level=logging.ERROR, error=bug, rpc=rpc)
                await _refuse(context, Failure(Reason.INTERNAL, Executed.UNKNOWN, INTERNAL_TEXT))
            finally:
                self._running.discard(task)
                self.meter.finish(rpc, started, outcome)
                audit(caller, rpc, arguments[0], context, outcome)
            return reply

        return guarded


async def _read_and_handle(
    read: Reader, inner: Handler, context: grpc.aio.ServicerContext
) -> object:
    # Keep no local reference to the request, so that the handler can free it.
    return await inner(await read(context), context)


async def _refuse(
    context: grpc.aio.ServicerContext, failure: Failure, code: grpc.StatusCode | None = None
) -> NoReturn:
    """Abort the call, and free its request as soon as its task is done.

    gRPC stores the exception in the call, and its traceback references the call and the request.
    The garbage collector counts objects, not bytes, so it would find these cycles gigabytes later.
    """
    try:
        await abort(context, failure, code)
    except Exception as error:
        task = asyncio.current_task()
        if task is not None:  # There is no current task while a coroutine is being closed.
            task.add_done_callback(partial(_drop_tracebacks, error))
        raise


def _drop_tracebacks(error: BaseException | None, _task: object) -> None:
    while error is not None:
        error.__traceback__ = None
        error = error.__context__


def snake_case(name: str) -> str:
    """Turn the name of an RPC into the name of its handler."""
    return re.sub(r"(?<!^)(?=[A-Z])", "_", name).lower()
