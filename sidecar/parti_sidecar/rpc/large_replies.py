"""Builds a large reply only when there is room for it until its client has read it.

A call that waits holds no data: it looks at the store again when its turn has come.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TypeVar

import grpc.aio

from parti_sidecar.rpc.budget import SMALL_BYTES_MAX, Budget, Share

Found = TypeVar("Found")
Look = Callable[[], tuple[Found, int]]  # gives the content of a reply and its size, without effect


class LargeReplies:
    """The replies that share one budget."""

    def __init__(self, bytes_max: int, what: str) -> None:
        self._budget = Budget(bytes_max, what)

    async def for_reply(self, context: grpc.aio.ServicerContext, look: Look[Found]) -> Found:
        """The content of the reply that ends this call."""
        found, share = await self.when_it_fits(context, look)
        if share is not None:
            self._budget.release_after_call(share)
        return found

    async def when_it_fits(
        self, context: grpc.aio.ServicerContext, look: Look[Found]
    ) -> tuple[Found, Share | None]:
        """The content of a stream's next reply. If it is large, pass its share to `write`."""
        found, size_bytes = look()
        if size_bytes <= SMALL_BYTES_MAX:
            return found, None
        del found
        share = await self._budget.take(context, size_bytes)
        try:
            found, size_bytes = look()
        except BaseException:
            self._budget.release(share)
            raise
        self._budget.resize(share, size_bytes)
        return found, share

    async def write(
        self, context: grpc.aio.ServicerContext, reply: object, share: Share | None
    ) -> None:
        """Write to a stream, and give the room back when gRPC has sent it."""
        try:
            await context.write(reply)
        finally:
            if share is not None:
                self._budget.release(share)
