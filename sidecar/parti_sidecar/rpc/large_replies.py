"""Delays building a large reply until the memory budget has room for it.

A waiting call holds no data: it reads the store again once it is admitted.
"""

from collections.abc import Callable

import grpc.aio

from parti_sidecar.rpc.budget import SMALL_BYTES_MAX, Budget, Share

# Returns a reply's content and size, without side effects.
type ReadReply[Found] = Callable[[], tuple[Found, int]]


class LargeReplies:
    """Limits the memory of large replies with one shared byte budget."""

    def __init__(self, bytes_max: int, what: str) -> None:
        self._budget = Budget(bytes_max, what)

    async def for_reply[Found](
        self, context: grpc.aio.ServicerContext, read: ReadReply[Found]
    ) -> Found:
        """Return the content of a unary reply, holding its budget until the reply is sent."""
        found, share = await self.when_it_fits(context, read)
        if share is not None:
            self._budget.release_after_call(share)
        return found

    async def when_it_fits[Found](
        self, context: grpc.aio.ServicerContext, read: ReadReply[Found]
    ) -> tuple[Found, Share | None]:
        """Return the content of a stream's next reply and, if it is large, a share for `write`."""
        found, size_bytes = read()
        if size_bytes <= SMALL_BYTES_MAX:
            return found, None
        del found
        share = await self._budget.take(context, size_bytes)
        try:
            found, size_bytes = read()
        except BaseException:
            self._budget.release(share)
            raise
        self._budget.resize(share, size_bytes)
        return found, share

    async def write(
        self, context: grpc.aio.ServicerContext, reply: object, share: Share | None
    ) -> None:
        """Write a reply to a stream, and release its share once gRPC has sent it."""
        try:
            await context.write(reply)
        finally:
            if share is not None:
                self._budget.release(share)
