"""Memory: the bytes that a worker leaves for the next owner when it releases a partition.

Memory of epoch `e` is created after the last handler of `e` has returned, and nothing is admitted
under `e` afterwards. Each grant raises the epoch by one, so the memory is current for epoch `e + 1`
and for no other. That holds even if the old owner dies after sending it.
"""

from dataclasses import dataclass, field

from parti_shard.errors import MalformedFrameError
from parti_shard.ids import Epoch, PartitionId
from parti_shard.messages.batches import MemoryPiece

FORMAT_CHARACTERS_MAX = 64
# The format of an HTTP worker, which names the format in each request and compares it itself.
# The space makes it differ from every valid format.
ANY_FORMAT = "any format"

# Why a worker that accepts memory starts a partition without it.
COLD_REASONS = ("missing", "stale", "incomplete", "format", "too_large", "expired")
# Why an owner does not pass on the memory that its worker has begun to give.
DROP_REASONS = ("cut_off", "incomplete", "too_large", "failed", "late")


def is_format(text: str) -> bool:
    """Return whether the text may name a format: visible ASCII, so that it fits an HTTP header."""
    return 0 < len(text) <= FORMAT_CHARACTERS_MAX and all("!" <= each <= "~" for each in text)


@dataclass(slots=True, eq=False)
class Memory:
    """The memory of one epoch of one partition, as far as it has arrived."""

    partition: PartitionId
    epoch: Epoch
    format: str
    size_bytes: int
    data: bytearray = field(default_factory=bytearray)

    @classmethod
    def announced_by(cls, piece: MemoryPiece) -> Memory:
        """Return the empty memory that `piece` is a part of."""
        return cls(PartitionId(piece.partition), Epoch(piece.epoch), piece.format, piece.size_bytes)

    @property
    def complete(self) -> bool:
        return len(self.data) == self.size_bytes

    def append(self, piece: MemoryPiece) -> None:
        """Add the next piece. Raises MalformedFrameError if it does not continue the memory."""
        received, size = len(self.data), self.size_bytes
        if (piece.offset, piece.size_bytes) != (received, size):
            raise MalformedFrameError(
                f"memory of partition {self.partition} has {received} of {size} bytes, but the "
                f"next piece has offset {piece.offset} and size_bytes {piece.size_bytes}"
            )
        if received + len(piece.data) > size:
            raise MalformedFrameError(
                f"memory of partition {self.partition} is longer than its size_bytes, {size}"
            )
        self.data += piece.data

    def piece(self, offset: int, bytes_max: int) -> MemoryPiece:
        """Return the piece that begins at `offset`."""
        data = bytes(memoryview(self.data)[offset : offset + bytes_max])
        return MemoryPiece(self.partition, self.epoch, self.size_bytes, offset, data, self.format)
