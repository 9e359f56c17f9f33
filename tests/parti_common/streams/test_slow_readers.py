"""A frame stream tells a slow reader from one that has stopped."""

import asyncio

import pytest

from parti_common.streams import frame_stream
from parti_common.streams.frame_stream import CHECK_EVERY_MS, WRITE_STALL_MS
from tests.parti_common.streams.stream_harness import pair
from tests.support.waiting import until


async def test_a_slow_reader_keeps_its_stream_until_it_stops_reading(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    check_liveness = frame_stream.FrameStream._check_liveness
    monkeypatch.setattr(frame_stream.FrameStream, "_check_liveness", lambda _: None)
    checks = WRITE_STALL_MS // CHECK_EVERY_MS
    async with pair() as (one, two):
        writing, reading = one.stream._transport, two.stream._transport
        reading.pause_reading()
        for _ in range(64):
            one.stream.send_frame(frame_stream.FrameKind.DATA, bytes(1 << 19))
        for _ in range(3):
            for _ in range(checks - 1):
                check_liveness(one.stream)
            assert one.error is None
            unread_bytes = writing.get_write_buffer_size()
            reading.resume_reading()
            while writing.get_write_buffer_size() == unread_bytes:  # noqa: ASYNC110 - no event
                await asyncio.sleep(0)
            reading.pause_reading()
        for _ in range(checks + 1):
            check_liveness(one.stream)
        await until(lambda: one.error)
        assert "stopped reading" in str(one.error)
