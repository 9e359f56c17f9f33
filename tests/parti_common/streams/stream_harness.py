"""Test helpers that run both ends of a frame stream on real sockets."""

import functools
from collections.abc import AsyncIterator, Callable, Coroutine
from contextlib import asynccontextmanager
from typing import Any

import uvloop

from parti_common.net.grpc_transport import listen_for_streams
from parti_common.streams.errors import Side
from parti_common.streams.frame_stream import FrameStream
from parti_common.streams.framing import FrameKind
from parti_common.streams.sockets import dial
from parti_shard.errors import Failure, PartiError
from parti_sidecar.rpc.socket_errors import TO_MEMBERS
from tests.parti_sidecar.raw_streams import RawStream
from tests.support.waiting import until

BYTES_MAX = 4 << 20


def on_uvloop[**P](test: Callable[P, Coroutine[Any, Any, None]]) -> Callable[P, None]:
    """Run the test on uvloop, as the sidecar does; other tests use asyncio's loop."""

    @functools.wraps(test)
    def run(*args: P.args, **kwargs: P.kwargs) -> None:
        uvloop.run(test(*args, **kwargs))

    return run


class User:
    """A `StreamUser` that records its callbacks and sends all of `queue` as one frame."""

    def __init__(self) -> None:
        self.stream: FrameStream | None = None
        self.first: list[tuple[FrameKind, bytes]] = []
        self.bodies: list[bytes] = []
        self.queue: list[bytes] = []
        self.error: Exception | None = None
        self.ends = 0
        self.takes = 0
        self.on_frame: Callable[[bytes], None] = self.bodies.append

    def connected(self, stream: FrameStream) -> None:
        self.stream = stream

    def control_received(self, kind: FrameKind, body: bytes) -> None:
        self.first.append((kind, body))

    def received(self, body: bytes) -> None:
        self.on_frame(body)

    def take(self) -> bytes | None:
        self.takes += 1
        queue, self.queue = self.queue, []
        return b"".join(queue) or None

    def ended(self, error: Exception) -> None:
        self.error = error
        self.ends += 1

    @property
    def failure(self) -> Failure:
        assert isinstance(self.error, PartiError), self.error
        return self.error.failure

    def send(self, body: bytes) -> None:
        assert self.stream is not None
        self.queue.append(body)
        self.stream.wake()


@asynccontextmanager
async def listening(
    user: User,
    address: str = "127.0.0.1:0",
    *,
    bytes_max: int = BYTES_MAX,
    side: Side = TO_MEMBERS,
) -> AsyncIterator[str]:
    """Listen for one stream that belongs to `user`, and check on exit that it ended once."""
    server, bound = await listen_for_streams(
        address, lambda: FrameStream(user, side, bytes_max=bytes_max)
    )
    try:
        yield bound
    finally:
        server.close()
        if user.stream is not None:
            user.stream.close()
            await user.stream.closed
        assert user.ends == (user.stream is not None), "the end is told once"
        await server.wait_closed()


@asynccontextmanager
async def pair() -> AsyncIterator[tuple[User, User]]:
    """Yield the users of both ends of a connected stream."""
    one, two = User(), User()
    async with listening(two) as bound:
        host, _, port = bound.rpartition(":")
        await dial(host, int(port), lambda: FrameStream(one, TO_MEMBERS, bytes_max=BYTES_MAX))
        await until(lambda: two.stream, "the connection")
        yield one, two
        assert one.stream is not None
        one.stream.close()
        await one.stream.closed


@asynccontextmanager
async def raw_stream(
    bytes_max: int = BYTES_MAX, side: Side = TO_MEMBERS
) -> AsyncIterator[tuple[User, RawStream]]:
    """Yield a stream's user and the raw connection on which the test acts as its peer."""
    user = User()
    async with listening(user, bytes_max=bytes_max, side=side) as bound, RawStream(bound) as raw:
        await until(lambda: user.stream, "the connection")
        yield user, raw
