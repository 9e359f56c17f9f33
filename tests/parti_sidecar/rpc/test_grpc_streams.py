"""The gRPC stream writer: stalls and failed writes."""

import asyncio

import pytest

from parti_sidecar.rpc.grpc_streams import StreamWriter, read_within
from parti_sidecar.rpc.stream_errors import StreamBrokenError


class _Sink:
    """A fake stream whose writes complete only while `open` is set."""

    def __init__(self) -> None:
        self.frames: list[list[int]] = []
        self.queue: list[int] = []
        self.open = asyncio.Event()
        self.open.set()
        self.writing = 0

    async def write(self, frame: list[int]) -> None:
        self.writing += 1
        assert self.writing == 1, "one write in flight"
        await self.open.wait()
        self.frames.append(frame)
        self.writing -= 1

    def take(self) -> list[int] | None:
        taken, self.queue = self.queue, []
        return taken or None


async def test_a_stalled_write_fails_the_stream() -> None:
    sink = _Sink()
    sink.open.clear()
    sink.queue.append(1)
    writer = StreamWriter(sink.write, sink.take, stall_ms=20)
    with pytest.raises(StreamBrokenError, match="stopped reading"):
        await asyncio.wait_for(writer.run(), 5)


async def test_a_failed_write_says_that_the_stream_is_broken() -> None:
    async def fails(_frame: list[int]) -> None:
        raise RuntimeError("internals of gRPC")

    sink = _Sink()
    sink.queue.append(1)
    with pytest.raises(StreamBrokenError) as caught:
        await StreamWriter(fails, sink.take).run()
    assert "internals" not in str(caught.value)


async def test_an_error_while_taking_is_not_hidden() -> None:
    def takes() -> None:
        raise ZeroDivisionError

    with pytest.raises(ZeroDivisionError):
        await StreamWriter(_Sink().write, takes).run()


async def test_a_read_has_a_limit() -> None:
    class Silent:
        async def read(self) -> None:
            await asyncio.Event().wait()

    with pytest.raises(StreamBrokenError, match="no frame within 10 ms"):
        await read_within(Silent(), 10)
