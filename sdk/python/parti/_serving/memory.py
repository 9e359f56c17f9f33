"""The memory that a partition's owners pass on, in pieces: as it arrives and as it leaves."""

import asyncio
import logging
from collections import deque
from collections.abc import Callable, Iterator

from parti import _limits as limits
from parti._errors import Reason, UnknownOutcome
from parti._serving.handler import payload_of
from parti_proto import app_pb2

logger = logging.getLogger("parti.worker")


class ArrivingMemory:
    """Joins the pieces of memory that follow an assignment."""

    def __init__(self) -> None:
        self._pieces: list[bytes] = []
        self._size_bytes = 0
        self._complete = asyncio.Event()

    def add(self, piece: app_pb2.MemoryPiece) -> None:
        """Add the next piece. Raises UnknownOutcome if it does not continue the memory."""
        data = piece.data
        if piece.offset != self._size_bytes or piece.offset + len(data) > piece.size_bytes:
            text = f"a piece of memory has offset {piece.offset} after {self._size_bytes} bytes"
            raise UnknownOutcome(text, Reason.MALFORMED_FRAME)
        self._pieces.append(data)
        self._size_bytes += len(data)
        if self._size_bytes == piece.size_bytes:
            self._complete.set()

    async def whole(self) -> bytes:
        """Wait for the last piece, and return the memory; call it once."""
        await self._complete.wait()
        pieces, self._pieces = self._pieces, []
        return b"".join(pieces)


class MemoryOutbox:
    """Turns what `on_revoked` returned into frames; the last of them releases the epoch."""

    def __init__(self, wake: Callable[[], None]) -> None:
        self.bytes_max = 0  # the sidecar's limit; 0 if it passes on no memory
        self._wake = wake
        self.leaving: deque[Iterator[app_pb2.WorkerFrame]] = deque()

    def release(self, partition: int, epoch: int, memory: bytes) -> None:
        """Queue the memory of a finished epoch, followed by its `Released`."""
        self.leaving.append(self._frames(partition, epoch, memory))
        self._wake()

    def take(self) -> app_pb2.WorkerFrame | None:
        """Return the next frame, or None if there is nothing to send."""
        while self.leaving:
            frame = next(self.leaving[0], None)
            if frame is not None:
                return frame
            self.leaving.popleft()
        return None

    def _frames(self, partition: int, epoch: int, memory: bytes) -> Iterator[app_pb2.WorkerFrame]:
        size_bytes = len(memory)
        if size_bytes > self.bytes_max > 0:
            text = "partition %d starts cold: its memory has %d bytes, and memory_bytes_max is %d"
            logger.warning(text, partition, size_bytes, self.bytes_max)
        if size_bytes > self.bytes_max:
            memory = b""  # one empty piece reports the size, so that the sidecar counts it
        for offset in range(0, max(len(memory), 1), limits.MEMORY_PIECE_BYTES):
            frame = app_pb2.WorkerFrame()
            piece, end = frame.memory, offset + limits.MEMORY_PIECE_BYTES
            piece.partition, piece.epoch, piece.size_bytes = partition, epoch, size_bytes
            piece.offset, piece.data = offset, memory[offset:end]
            if end >= len(memory):
                frame.released.add(partition=partition, epoch=epoch)
            yield frame


def memory_from(result: object) -> bytes | None:
    """Convert what `on_revoked` returned to memory. Raises TypeError for other types."""
    if result is not None and not isinstance(result, bytes | bytearray | memoryview | str):
        raise TypeError(f"on_revoked must return bytes, str or None, not {type(result).__name__}")
    return None if result is None else payload_of(result)


def checked_format(given: object) -> str:
    """Return a memory format, or "" for None. Raises ValueError unless it fits an HTTP header."""
    if given is None:
        return ""
    if not isinstance(given, str):
        raise TypeError(f"memory_format must be a str, not {type(given).__name__}")
    most = limits.MEMORY_FORMAT_CHARS_MAX
    if not 0 < len(given) <= most or not all("!" <= each <= "~" for each in given):
        raise ValueError(f"memory_format must be 1..{most} visible ASCII characters, not {given!r}")
    return given
