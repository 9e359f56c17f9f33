"""Connections with a backlog take turns after a long loop iteration, and only then."""

import asyncio
import socket
from collections import Counter
from types import SimpleNamespace

import pytest

from parti_common.streams import bulk_reads
from parti_common.streams.bulk_reads import LONG_ITERATION_S, TAKE_TURNS_S, must_pause
from parti_common.streams.frame_stream import FrameStream
from parti_common.streams.framing import FrameKind, framed
from parti_http2 import frames
from parti_http2.limits import Limits
from parti_sidecar.rpc.dialled_call import ClientSocket
from parti_sidecar.rpc.socket_errors import TO_MEMBERS
from tests.parti_common.streams.stream_harness import User, on_uvloop
from tests.parti_http2.echo import frame
from tests.support.waiting import until

UNKNOWN_FRAME = 0xEE  # HTTP/2 ignores it


@pytest.fixture
def clock(monkeypatch):
    made = SimpleNamespace(now_s=1.0, monotonic=lambda: made.now_s)
    monkeypatch.setattr(bulk_reads, "time", made)
    return made


async def test_reads_pause_only_for_a_while_after_a_long_iteration(clock):
    resumed = []
    for _ in range(10):
        assert not must_pause(pytest.fail)
        clock.now_s += LONG_ITERATION_S * 0.9
        assert not must_pause(pytest.fail)
        await asyncio.sleep(0)
        clock.now_s += 60  # an idle loop has no long iteration
    assert not must_pause(pytest.fail)
    clock.now_s += LONG_ITERATION_S * 1.1
    for number in range(3):
        assert must_pause(lambda number=number: resumed.append(number))
    for count in (1, 2, 3, 3):
        await asyncio.sleep(0)
        assert resumed == list(range(count))
    clock.now_s += TAKE_TURNS_S
    assert not must_pause(pytest.fail)


def frame_stream():
    stream = FrameStream(User(), TO_MEMBERS, bytes_max=1 << 20, takes_turns=True)
    return stream, framed(FrameKind.DATA, bytes(16_000)) * 128


def http2_connection():
    backlog = frame(frames.SETTINGS) + frame(UNKNOWN_FRAME, payload=bytes(16_000)) * 128
    return ClientSocket(Limits()), backlog


@pytest.mark.parametrize("make", [frame_stream, http2_connection])
@on_uvloop
async def test_a_slow_loop_reads_one_backlog_in_each_iteration_and_loses_nothing(
    make, clock, monkeypatch
):
    loop, reads, state = asyncio.get_running_loop(), [], SimpleNamespace(iteration=0)
    kind = type(make()[0])
    really = kind.data_received

    def slowly(protocol, data):
        reads.append((state.iteration, len(data)))
        really(protocol, data)
        clock.now_s += 2 * LONG_ITERATION_S

    async def count():
        while True:
            state.iteration += 1
            await asyncio.sleep(0)

    monkeypatch.setattr(kind, "data_received", slowly)
    pairs = [socket.socketpair() for _ in range(4)]
    transports = [
        (await loop.create_unix_connection(lambda: make()[0], sock=ours))[0] for ours, _ in pairs
    ]
    writers = [(await asyncio.open_unix_connection(sock=theirs))[1] for _, theirs in pairs]
    counting = asyncio.create_task(count())
    for writer in writers:
        writer.write(backlog := make()[1])
    try:
        await until(lambda: sum(size for _, size in reads) == len(backlog) * len(pairs))
    finally:
        counting.cancel()
        for each in (*transports, *(writer.transport for writer in writers)):
            each.abort()
    large = list(Counter(at for at, size in reads if size >= bulk_reads.LARGE_BYTES).values())
    assert len(large) > 4 * len(pairs)
    assert set(large[len(pairs) :]) == {1}, "each connection is paused at its first large read"
