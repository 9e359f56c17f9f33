"""Frame streams on real sockets: batching, backpressure, liveness and shutdown."""

import asyncio
import random
import socket
from dataclasses import replace

import pytest

from parti_common.streams import frame_stream
from parti_common.streams.framing import FrameKind
from parti_proto import errors_pb2
from parti_shard.errors import Executed, Failure, MalformedFrameError, PartiError, Reason
from parti_sidecar.rpc.socket_errors import TO_MEMBERS
from parti_sidecar.rpc.status import INTERNAL_TEXT
from tests.parti_common.streams.stream_harness import User, listening, on_uvloop, pair, raw_stream
from tests.parti_sidecar.raw_streams import DATA, END, PING, PONG, RawStream, frame
from tests.support.waiting import until


@pytest.mark.parametrize("address", ["127.0.0.1:0", "[::1]:0"])
@on_uvloop
async def test_frames_go_both_ways_in_order(address: str) -> None:
    user = User()
    async with listening(user, address) as bound, RawStream(bound) as raw:
        await raw.send(frame(1, b"hello"), *(frame(DATA, b"%d" % n) for n in range(50)))
        await until(lambda: len(user.bodies) == 50, "the frames")
        assert user.first == [(FrameKind.HELLO, b"hello")]
        assert user.bodies == [b"%d" % n for n in range(50)]
        user.send(b"answer")
        assert await raw.read() == (DATA, b"answer")


@on_uvloop
async def test_the_first_frame_of_an_iteration_is_sent_at_once_and_the_rest_are_batched() -> None:
    async with raw_stream() as (user, raw):
        for number in range(10):
            user.send(b"%d" % number)
        assert user.takes == 2, "one frame, and then nothing was left"
        assert len(user.queue) == 9
        assert await raw.read() == (DATA, b"0")
        assert await raw.read() == (DATA, b"123456789")


@on_uvloop
async def test_wake_soon_batches_a_whole_iteration_into_one_frame() -> None:
    async with raw_stream() as (user, raw):
        assert user.stream is not None
        for number in range(10):
            user.queue.append(b"%d" % number)
            user.stream.wake_soon()
        assert user.takes == 0
        assert await raw.read() == (DATA, b"0123456789")
        assert user.takes == 2, "one frame, and then nothing was left"


@on_uvloop
async def test_an_idle_stream_does_not_call_take() -> None:
    async with raw_stream() as (user, raw):
        user.send(b"x")
        await raw.read()
        takes = user.takes
        await raw.send(frame(DATA, b"y"))
        await until(lambda: user.bodies, "the frame")
        assert user.takes == takes


@on_uvloop
async def test_nothing_is_taken_while_the_other_side_does_not_read() -> None:
    async with pair() as (one, two):
        assert one.stream is not None
        assert two.stream is not None
        two.stream._transport.pause_reading()  # type: ignore[union-attr]
        sent = 0
        while not one.queue:
            one.send(bytes(100_000))
            sent += 1
            await asyncio.sleep(0)
            assert sent < 1_000, "there is no back pressure"
        for _ in range(20):
            one.send(bytes(100_000))
            sent += 1
            await asyncio.sleep(0)
        assert len(one.queue) >= 20
        assert one.stream._transport.get_write_buffer_size() < 1 << 20  # type: ignore[union-attr]
        two.stream._transport.resume_reading()  # type: ignore[union-attr]
        await until(lambda: sum(map(len, two.bodies)) == sent * 100_000, "the rest")
        assert len(two.bodies) < sent, "what waited went out as one frame"


@on_uvloop
async def test_a_peer_that_stops_reading_fails_the_stream(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(frame_stream, "CHECK_EVERY_MS", 10)
    monkeypatch.setattr(frame_stream, "WRITE_STALL_MS", 50)
    async with pair() as (one, two):
        assert two.stream is not None
        two.stream._transport.pause_reading()  # type: ignore[union-attr]
        while one.error is None:
            one.send(bytes(1 << 20))
            await asyncio.sleep(0.001)
        assert one.failure.reason is Reason.CONNECTION_LOST
        assert "stopped reading" in one.failure.message


@on_uvloop
async def test_a_peer_that_keeps_reading_is_kept_although_each_check_finds_a_full_buffer():
    async with pair() as (one, _two):
        for _ in range(2 * frame_stream.WRITE_STALL_MS // frame_stream.CHECK_EVERY_MS):
            one.stream.pause_writing()
            one.stream._check_stall()
            one.stream.resume_writing()
        assert one.error is None


@on_uvloop
async def test_a_peer_may_stop_reading_for_as_long_as_it_may_be_silent(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(frame_stream, "CHECK_EVERY_MS", 10)
    monkeypatch.setattr(frame_stream, "WRITE_STALL_MS", 20)
    async with pair() as (one, two):
        one.stream.set_silence_timeout(60_000)
        two.stream._transport.pause_reading()
        while one.error is None and one.stream._stalled_ms < 60:
            one.send(bytes(1 << 20))
            await asyncio.sleep(0.01)
        assert one.error is None
        two.stream._transport.resume_reading()


@on_uvloop
async def test_silence_triggers_a_ping_and_a_pong_keeps_the_stream_open(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(frame_stream, "CHECK_EVERY_MS", 10)
    monkeypatch.setattr(frame_stream, "PING_AFTER_MS", 50)
    async with raw_stream() as (user, raw):
        for _ in range(3):
            assert await raw.read() == (PING, b"")
            await raw.send(frame(PONG))
        assert user.error is None


@on_uvloop
async def test_a_silent_peer_fails_the_stream(monkeypatch: pytest.MonkeyPatch) -> None:
    """Like a frozen process: its kernel acknowledges, but it sends nothing."""
    monkeypatch.setattr(frame_stream, "CHECK_EVERY_MS", 10)
    monkeypatch.setattr(frame_stream, "PING_AFTER_MS", 50)
    async with raw_stream(side=replace(TO_MEMBERS, answer_ms=30)) as (user, _):
        await until(lambda: user.error, "the end")
        assert user.failure.reason is Reason.CONNECTION_LOST
        assert "nothing was received for 80 ms" in user.failure.message


@on_uvloop
async def test_a_shorter_silence_timeout_pings_and_fails_earlier(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(frame_stream, "CHECK_EVERY_MS", 10)
    async with raw_stream() as (user, raw):
        assert user.stream is not None
        user.stream.set_silence_timeout(60, pings_early=True)
        assert await raw.read() == (PING, b"")
        await until(lambda: user.error, "the end")
        assert "nothing was received for 70 ms" in user.failure.message


@on_uvloop
async def test_missed_liveness_checks_are_not_replayed_after_a_pause(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """After this process was paused, the peer's answer may have arrived and still be unread."""
    monkeypatch.setattr(frame_stream, "CHECK_EVERY_MS", 1)
    monkeypatch.setattr(frame_stream, "PING_AFTER_MS", 1_000_000)
    async with raw_stream() as (user, raw):
        assert user.stream is not None
        await raw.send(frame(DATA, b"x"))
        await until(lambda: user.bodies, "the frame")
        stopping = socket.socketpair()
        stopping[0].settimeout(0.2)
        with pytest.raises(TimeoutError):
            stopping[0].recv(1)  # block the event loop
        for each in stopping:
            each.close()
        await asyncio.sleep(0)
        await asyncio.sleep(0)
        assert user.stream._silent_ms < 100


@on_uvloop
async def test_a_ping_is_answered() -> None:
    async with raw_stream() as (_, raw):
        await raw.send(frame(PING))
        assert await raw.read() == (PONG, b"")


@on_uvloop
async def test_all_read_returns_when_the_peer_has_read_everything() -> None:
    """This includes frames that are still queued behind a full write buffer."""
    async with pair() as (one, two):
        assert one.stream is not None
        assert two.stream is not None
        two.stream._transport.pause_reading()  # type: ignore[union-attr]
        one.send(bytes(4 << 20))
        await asyncio.sleep(0)
        one.send(b"the last")
        reading = asyncio.create_task(one.stream.all_read())
        await asyncio.wait({reading}, timeout=0.05)
        assert not reading.done()
        two.stream._transport.resume_reading()  # type: ignore[union-attr]
        await reading
        assert two.bodies[-1] == b"the last"


@on_uvloop
async def test_all_read_pings_after_the_queued_frames() -> None:
    async with raw_stream() as (user, raw):
        assert user.stream is not None
        user.stream.pause_writing()
        user.send(b"the last")
        reading = asyncio.create_task(user.stream.all_read())
        await asyncio.sleep(0)
        user.stream.resume_writing()
        assert [await raw.read(), await raw.read()] == [(DATA, b"the last"), (PING, b"")]
        await raw.send(frame(PONG))
        await reading


@on_uvloop
async def test_all_read_returns_when_the_stream_ends() -> None:
    async with raw_stream() as (user, raw):
        assert user.stream is not None
        reading = asyncio.create_task(user.stream.all_read())
        assert await raw.read() == (PING, b"")
        user.stream.close()
        await reading


@on_uvloop
async def test_no_pongs_are_queued_for_a_peer_that_does_not_read() -> None:
    async with raw_stream() as (user, raw):
        assert user.stream is not None
        user.stream.pause_writing()
        await raw.send(frame(PING), frame(DATA, b"x"))
        await until(lambda: user.bodies, "the frame after the ping")
        user.stream.resume_writing()
        user.send(b"y")
        assert await raw.read() == (DATA, b"y"), "no answer, neither at once nor later"


@on_uvloop
async def test_the_end_reason_reaches_the_peer_despite_unread_bytes() -> None:
    async with raw_stream(bytes_max=10) as (user, raw):
        await raw.send(frame(DATA, b"good"), frame(DATA, bytes(3 << 20)))
        failure = await raw.ends_with()
        assert failure.reason is Reason.PAYLOAD_TOO_LARGE
        assert user.failure == failure
        assert user.bodies == [b"good"]


@on_uvloop
async def test_no_frames_are_delivered_after_the_end() -> None:
    async with raw_stream() as (user, raw):
        assert user.stream is not None
        user.stream.end(PartiError(Failure(Reason.CONFLICT, Executed.UNKNOWN, "replaced")))
        await raw.send(frame(DATA, b"late"))
        assert (await raw.ends_with()).message == "replaced"
        user.send(b"too late")
        user.stream.send_frame(FrameKind.ACCEPTED)
        user.stream.end(PartiError(Failure(Reason.CONFLICT, Executed.UNKNOWN, "once more")))
        assert not user.bodies


@on_uvloop
async def test_a_peer_that_stays_connected_after_end_is_disconnected(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(frame_stream, "LINGER_MS", 50)
    async with raw_stream() as (user, raw):
        assert user.stream is not None
        user.stream.end(PartiError(Failure(Reason.CONFLICT)))
        assert (await raw.read())[0] == END
        async with asyncio.timeout(5):
            await user.stream.closed


@on_uvloop
async def test_the_peers_end_reason_is_reported() -> None:
    async with pair() as (one, two):
        assert two.stream is not None
        said = Failure(Reason.DRAINING, Executed.UNKNOWN, "I leave")
        two.stream.end(PartiError(said))
        await until(lambda: one.error, "the end")
        assert one.failure == two.failure == said


@pytest.mark.parametrize("body", [b"\xff\xff garbage", frame(DATA, b"\xff")])
@on_uvloop
async def test_an_end_that_cannot_be_read_is_malformed(body: bytes) -> None:
    async with raw_stream() as (user, raw):
        await raw.send(frame(END, body))
        assert (await raw.ends_with()).reason is Reason.MALFORMED_FRAME
        assert user.failure.reason is Reason.MALFORMED_FRAME


@on_uvloop
async def test_a_user_that_raises_on_a_frame_gets_no_more_frames() -> None:
    def refuse(_body: bytes) -> None:
        raise MalformedFrameError("not this one")

    async with raw_stream() as (user, raw):
        user.on_frame = refuse
        await raw.send(frame(DATA, b"1"), frame(DATA, b"2"))
        assert (await raw.ends_with()).message == "not this one"
        assert user.failure.message == "not this one"


@on_uvloop
async def test_a_refusal_on_a_connection_that_is_gone_is_harmless() -> None:
    async with raw_stream() as (user, raw):

        def break_off(_body: bytes) -> None:
            assert user.stream is not None
            user.stream._transport.abort()  # type: ignore[union-attr]
            raise MalformedFrameError("and nobody hears it")

        user.on_frame = break_off
        await raw.send(frame(DATA, b"1"))
        await until(lambda: user.stream and user.stream.closed.done(), "the end")
        assert user.failure.message == "and nobody hears it"


@on_uvloop
async def test_the_text_of_an_unexpected_exception_is_not_sent_to_the_peer() -> None:
    def raise_bug(_body: bytes) -> None:
        raise ValueError("secret")

    async with raw_stream() as (user, raw):
        user.on_frame = raise_bug
        await raw.send(frame(DATA, b"1"))
        failure = await raw.ends_with()
        assert (failure.reason, failure.message) == (Reason.INTERNAL, INTERNAL_TEXT)
        assert failure.executed is Executed.UNKNOWN
        assert isinstance(user.error, ValueError)


@on_uvloop
async def test_an_exception_in_take_ends_the_stream_and_does_not_reach_the_caller_of_wake(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    def raise_bug() -> bytes:
        raise ZeroDivisionError

    async with raw_stream() as (user, raw):
        monkeypatch.setattr(user, "take", raise_bug)
        user.send(b"x")
        assert isinstance(user.error, ZeroDivisionError)
        assert (await raw.ends_with()).reason is Reason.INTERNAL


@on_uvloop
async def test_a_clean_close_is_distinguished_from_a_broken_connection() -> None:
    async with raw_stream() as (user, raw):
        raw.stop_sending()
        await until(lambda: user.error, "the end")
        assert user.stream is not None
        assert user.stream.ended_silently
        assert user.failure.reason is Reason.CONNECTION_LOST
        await raw.ends()
    async with raw_stream() as (user, raw):
        raw.reset()
        await until(lambda: user.error, "the end")
        assert user.stream is not None
        assert not user.stream.ended_silently
        assert user.failure.reason is Reason.CONNECTION_LOST
        assert user.failure.executed is Executed.UNKNOWN


@on_uvloop
async def test_a_close_sends_what_was_written() -> None:
    async with raw_stream() as (user, raw):
        assert user.stream is not None
        user.send(b"last")
        user.stream.close()
        assert await raw.read() == (DATA, b"last")
        with pytest.raises(EOFError):
            await raw.read()
        await user.stream.closed
        user.stream.close()


@on_uvloop
async def test_the_end_of_a_served_stream_never_claims_not_executed() -> None:
    async with raw_stream() as (user, raw):
        assert user.stream is not None
        user.stream.served = True
        user.stream.end(PartiError(Failure(Reason.OVERLOADED, Executed.NO)))
        said = errors_pb2.ErrorDetail.FromString((await raw.read())[1])
        assert (said.executed, said.not_executed) == (errors_pb2.EXECUTED_UNKNOWN, False)


@pytest.mark.parametrize("size_bytes", [1_000, 512 << 10, (512 << 10) + 1, 3 << 20])
async def test_a_frame_arrives_whole_and_only_a_large_one_changes_the_allocator(size_bytes):
    body = random.Random(1).randbytes(size_bytes)
    frame_stream.reuse_large_blocks.cache_clear()
    async with pair() as (one, two):
        one.send(body)
        await until(lambda: two.bodies, "the frame")
    assert two.bodies == [body]
    assert frame_stream.reuse_large_blocks.cache_info().misses == (size_bytes > 1_000)
