"""Runs one of grpcio's method handlers on a call of the built-in server.

This module is not compiled. mypyc has no asynchronous generators, and its coroutines keep
intermediate values, which here would be copies of large messages that no limit counts.
"""

import asyncio
import inspect
from collections.abc import AsyncIterator, Callable
from typing import Any

import grpc
import grpc.aio


async def run_handler(
    handler: grpc.RpcMethodHandler,
    call: grpc.aio.ServicerContext,
    on_end: Callable[[BaseException | None], None],
) -> None:
    """Run the handler, and call `on_end` with its exception or None."""
    try:
        await _respond(handler, call)
    except (Exception, asyncio.CancelledError) as error:  # noqa: BLE001  # becomes the status
        on_end(error)
    else:
        on_end(None)


async def _respond(handler: grpc.RpcMethodHandler, call: grpc.aio.ServicerContext) -> None:
    """Pass the call's requests to the handler, and write its replies."""
    if handler.request_streaming:
        running = (handler.stream_unary or handler.stream_stream)(_requests(call), call)
    else:
        behaviour = handler.unary_unary or handler.unary_stream
        running = behaviour(await call.read(required=True), call)
    if inspect.isasyncgen(running):
        async for message in running:
            await call.write(message)
    elif handler.response_streaming:
        await running
    else:
        await call.write(await running)


async def _requests(call: grpc.aio.ServicerContext) -> AsyncIterator[Any]:
    while (message := await call.read()) is not grpc.aio.EOF:
        yield message
