"""Delays reading potentially large unary requests until the memory budget has room.

gRPC reads a unary request eagerly. So these methods are served as client streams of one message,
which is identical on the wire, by a server with fixed flow-control windows.
"""

import asyncio
from collections.abc import Awaitable, Callable

import grpc.aio
from google.protobuf.message import Message

from parti_shard.errors import Reason, refuse
from parti_sidecar.rpc.budget import SMALL_BYTES_MAX, Budget, Share
from parti_sidecar.rpc.grpc_streams import read_frame

ARRIVING_SENDS_BYTES_MAX = 32 << 20
# A message holds its share until it is answered, so that a burst waits for the workers, but at most
# this long, so that slow handlers do not block other partitions.
SEND_COUNTS_MS = 1_000
# Two of the largest frames fit, so that one stalled client does not delay the others.
ARRIVING_OVERSIZED_BYTES_MAX = 128 << 20
PENDING_WRITES_BYTES_MAX = 8 << 20
REQUEST_BYTES_ASSUMED = 1 << 20  # gRPC reveals the size only after reading the whole request

Reader = Callable[[grpc.aio.ServicerContext], Awaitable[object]]


class LargeRequests:
    """Budgeted request readers; `readers` maps each RPC name to its reader."""

    def __init__(self) -> None:
        self._sends = Budget(ARRIVING_SENDS_BYTES_MAX, "arriving messages")
        self._writes = Budget(PENDING_WRITES_BYTES_MAX, "pending writes")
        self.readers: dict[str, Reader] = {
            "Router.Send": self._read_send,
            "Router.Stream": self._read_send,
            "KV.Put": self._read_write,
            "KV.CompareAndSet": self._read_write,
            "KV.Txn": self._read_write,
        }

    async def _read_send(self, context: grpc.aio.ServicerContext) -> object:
        request, share = await _read(self._sends, context)
        if share is not None:
            asyncio.get_running_loop().call_later(SEND_COUNTS_MS / 1000, self._sends.release, share)
        return request

    async def _read_write(self, context: grpc.aio.ServicerContext) -> object:
        request, _ = await _read(self._writes, context)
        return request


async def _read(budget: Budget, context: grpc.aio.ServicerContext) -> tuple[Message, Share | None]:
    """Read the request; return it and, if it is large, the share that it holds until the call
    ends.
    """
    share = await budget.take(context, REQUEST_BYTES_ASSUMED)
    size_bytes = 0
    try:
        request = await read_frame(context)
        if request is None:  # no request arrived, usually because the call was cancelled
            refuse(Reason.CONNECTION_LOST, "the call ended before its request")
        size_bytes = request.ByteSize()
    finally:
        if size_bytes <= SMALL_BYTES_MAX:
            budget.release(share)
    if size_bytes <= SMALL_BYTES_MAX:
        return request, None
    budget.resize(share, size_bytes)
    budget.release_after_call(share)
    return request, share
