"""Calls a handler as a worker would, without a worker or a sidecar."""

import math
import sys
from collections.abc import Mapping
from contextlib import closing
from datetime import timedelta

from parti._arguments import as_bytes, check_function, header_bytes, seconds
from parti._serving import generators
from parti._serving.handler import Handler, async_handler, payload_of
from parti._serving.lease import Lease
from parti._serving.threads.handler_threads import HandlerThreads
from parti._values import Message, boottime_ms
from parti_common.formats.headers import decode_headers


class _EndlessLease(Lease):
    """A lease that lets every message run, even after its deadline."""

    def may_start(self, _message: Message) -> bool:
        return True

    def may_continue(self, _message: Message) -> bool:
        return True


async def run_handler(
    handler: Handler,
    payload: bytes | str = b"",
    *,
    key: bytes | str = b"",
    partition: int = 0,
    epoch: int = 1,
    headers: Mapping[str, str] | None = None,
    timeout: float | timedelta | None = None,  # noqa: ASYNC109 - only sets the deadline
) -> bytes:
    """Call a handler with one message and return its reply as the sender would get it.

    As in a worker, plain functions run in a thread. The chunks of a generator are joined.
    """
    check_function(handler, "handler")
    received = decode_headers(header_bytes(headers or {}))
    assert received is not None
    timeout_s = math.inf if timeout is None else seconds(timeout)
    message = Message(
        partition=partition,
        epoch=epoch,
        key=as_bytes(key, "key"),
        payload=as_bytes(payload, "payload"),
        headers=received,
        deadline_ms=0 if timeout_s == math.inf else boottime_ms() + int(timeout_s * 1000),
    )
    with closing(HandlerThreads()) as threads:
        lease = _EndlessLease()
        result = await async_handler(handler, threads, lease)(message)
        if not generators.is_generator(result):
            return payload_of(result)
        chunks = generators.as_async(result, message, threads, lease)
        async with generators.ClosingChunks(chunks):
            return await generators.joined(chunks, message, sys.maxsize)
