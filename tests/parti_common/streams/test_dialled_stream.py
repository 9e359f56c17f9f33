"""The client side of a stream, against peers that refuse, misbehave, stay silent or are absent."""

import asyncio
from collections.abc import AsyncIterator, Callable, Coroutine
from contextlib import asynccontextmanager
from typing import Any

import pytest
import uvloop

from parti_common.streams import frame_stream
from parti_common.streams.dialled_stream import DialledStream
from parti_common.streams.frame_stream import FrameStream
from parti_common.streams.sockets import dial
from parti_proto import errors_pb2
from parti_shard.errors import Executed, Failure, PartiError, Reason
from parti_sidecar.rpc.socket_errors import TO_MEMBERS
from parti_sidecar.rpc.status import detail_of
from tests.parti_sidecar.raw_streams import ACCEPTED, DATA, END, HELLO, RawStream, frame
from tests.support.waiting import until

LIMIT_S = 5.0

Peer = Callable[[asyncio.StreamReader, asyncio.StreamWriter], Coroutine[Any, Any, None]]


class _Owner:
    """A `StreamOwner` that records its callbacks."""

    def __init__(self) -> None:
        self.stream: FrameStream | None = None
        self.bodies: list[bytes] = []
        self.closes = 0

    def opened(self, stream: FrameStream, greeting: bytes) -> None:
        self.stream = stream
        self.greeting = greeting

    def received(self, body: bytes) -> None:
        self.bodies.append(body)

    def take(self) -> bytes | None:
        return None

    def closed(self) -> None:
        self.closes += 1


@pytest.fixture
def owner() -> _Owner:
    return _Owner()


async def _run(owner: _Owner, address: str, *, handshake_ms: int = 2_000) -> None:
    host, _, port = address.rpartition(":")
    stream = DialledStream(owner, TO_MEMBERS, hello=b"hello", bytes_max=1 << 20)
    await stream.run(
        lambda make: dial(host.strip("[]"), int(port), make), handshake_ms=handshake_ms
    )


@asynccontextmanager
async def _peer(peer: Peer, host: str = "127.0.0.1") -> AsyncIterator[str]:
    """Serve connections with `peer`, and yield the address."""

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        try:
            await peer(reader, writer)
        finally:
            writer.close()

    server = await asyncio.start_server(serve, host, 0)
    try:
        yield f"{host}:{server.sockets[0].getsockname()[1]}"
    finally:
        server.close()
        await server.wait_closed()


async def _ends(owner: _Owner, address: str, *, handshake_ms: int = 2_000) -> Failure:
    with pytest.raises(PartiError) as caught:
        await asyncio.wait_for(_run(owner, address, handshake_ms=handshake_ms), LIMIT_S)
    return caught.value.failure


def _replying_with(*frames: bytes, told: list[Failure] | None = None) -> Peer:
    """Return a peer that answers HELLO with these bytes and records the END reason."""

    async def peer(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        stream = RawStream.over(reader, writer)
        assert await stream.read() == (HELLO, b"hello")
        await stream.send(*frames)
        if told is not None:
            told.append(await stream.ends_with())
        else:
            await stream.ends()

    return peer


VIOLATIONS = {
    "a frame before the acceptance": [frame(DATA, b"x")],
    "two acceptances": [frame(ACCEPTED), frame(ACCEPTED)],
    "a hello in return": [frame(HELLO)],
    "no kind of frame": [frame(99)],
}


@pytest.mark.parametrize("violation", VIOLATIONS.values(), ids=VIOLATIONS.keys())
async def test_an_unexpected_frame_is_reported_to_the_peer(
    owner: _Owner, violation: list[bytes]
) -> None:
    told: list[Failure] = []
    async with _peer(_replying_with(*violation, told=told)) as address:
        failure = await _ends(owner, address)
        assert failure.reason is Reason.MALFORMED_FRAME
        await until(lambda: told, "the reason")
    assert told == [failure]
    assert owner.closes == (owner.stream is not None)
    assert not owner.bodies


@pytest.mark.parametrize("host", ["127.0.0.1", "::1", "localhost"])
async def test_the_port_is_dialled_at_the_host_of_the_address(owner: _Owner, host: str) -> None:
    peer = _replying_with(
        frame(ACCEPTED, b"welcome"), frame(DATA, b"first"), frame(DATA, b"second")
    )
    async with _peer(peer, host) as address:
        running = asyncio.create_task(_run(owner, address))
        await until(lambda: len(owner.bodies) == 2, "the frames")
        assert owner.greeting == b"welcome"
        assert owner.bodies == [b"first", b"second"]
        running.cancel()
        await asyncio.wait({running})
        assert running.cancelled()
    assert owner.closes == 1
    assert owner.stream is not None
    assert owner.stream.closed.done(), "nothing of the connection is left"


async def test_the_peers_refusal_is_raised_unchanged(owner: _Owner) -> None:
    said = Failure(Reason.WRONG_CLUSTER, Executed.NO, "not here")
    refusal = frame(END, detail_of(said).SerializeToString())
    async with _peer(_replying_with(refusal)) as address:
        assert await _ends(owner, address) == said
    assert owner.stream is None
    assert owner.closes == 0


async def test_the_end_of_an_open_stream_is_raised_too(owner: _Owner) -> None:
    async def peer(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await RawStream.over(reader, writer).read()
        writer.write(frame(ACCEPTED))
        writer.write_eof()
        await RawStream.over(reader, writer).ends()

    async with _peer(peer) as address:
        failure = await _ends(owner, address)
    assert (failure.reason, failure.executed) == (Reason.CONNECTION_LOST, Executed.UNKNOWN)
    assert owner.closes == 1


async def test_a_handshake_without_an_answer_times_out(owner: _Owner) -> None:
    async with _peer(_replying_with()) as address:
        failure = await _ends(owner, address, handshake_ms=50)
    assert failure.reason is Reason.CONNECTION_LOST
    assert "no answer to the handshake within 50 ms" in failure.message
    assert owner.closes == 0


async def test_dialling_a_closed_port_fails_with_connection_lost(owner: _Owner) -> None:
    async with _peer(_replying_with()) as address:
        pass
    failure = await _ends(owner, address)
    assert failure.reason is Reason.CONNECTION_LOST
    assert "cannot connect" in failure.message


@pytest.mark.parametrize("method", ["opened", "received", "closed"])
async def test_a_bug_of_the_owner_is_raised_as_it_is(
    owner: _Owner, monkeypatch: pytest.MonkeyPatch, method: str
) -> None:
    def raise_bug(*_any: object) -> None:
        raise ZeroDivisionError

    monkeypatch.setattr(owner, method, raise_bug)
    goodbye = frame(END, errors_pb2.ErrorDetail().SerializeToString())
    peer = _replying_with(frame(ACCEPTED), frame(DATA, b"x"), goodbye)
    async with _peer(peer) as address:
        with pytest.raises(ZeroDivisionError):
            await asyncio.wait_for(_run(owner, address), LIMIT_S)


@pytest.mark.parametrize("run", [asyncio.run, uvloop.run], ids=["asyncio", "uvloop"])
def test_cancelling_during_connect_does_not_hang(
    run: Callable[[Coroutine[Any, Any, None]], None], monkeypatch: pytest.MonkeyPatch
) -> None:
    """uvloop does not call `connection_lost` in this case."""
    monkeypatch.setattr(frame_stream, "LINGER_MS", 50)

    async def cancel_early() -> None:
        dialling: asyncio.Task[None]

        class Early(DialledStream):
            def connected(self, stream: FrameStream) -> None:
                super().connected(stream)
                dialling.cancel()

        async with _peer(_replying_with()) as address:
            stream = Early(_Owner(), TO_MEMBERS, hello=b"hello", bytes_max=1 << 20)
            port = int(address.rpartition(":")[2])
            dialling = asyncio.create_task(
                stream.run(lambda make: dial("127.0.0.1", port, make), handshake_ms=5_000)
            )
            await asyncio.wait({dialling}, timeout=LIMIT_S)
            assert dialling.cancelled()

    run(cancel_early())


async def test_a_stream_that_was_accepted_just_before_its_deadline_stays_open(
    owner: _Owner, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The owner has sent its messages by then, so their outcomes would be unknown."""
    loop = asyncio.get_running_loop()
    clock = loop.time

    async def peer(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await RawStream.over(reader, writer).read()
        # The client's next turn of the loop finds both the acceptance and the due timeout.
        writer.write(frame(ACCEPTED))
        monkeypatch.setattr(loop, "time", lambda: clock() + 2)
        await until(lambda: owner.stream, "the acceptance")

    async with _peer(peer) as address:
        failure = await _ends(owner, address, handshake_ms=2_000)
    assert owner.stream is not None
    assert "handshake" not in failure.message
