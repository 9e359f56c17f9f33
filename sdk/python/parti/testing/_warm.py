"""The fake sidecar's warm moves: memory between epochs, by the real rule, and `prepare`."""

from parti._limits import MEMORY_PIECE_BYTES
from parti.testing._streams import WorkerStream
from parti_proto import app_pb2
from parti_sidecar.embedding import Epoch, Memory, MemoryPiece, RouterLimits, why_cold

MEMORY_BYTES_MAX = RouterLimits().memory_bytes_max


class FakeMemories:
    """The memory that each partition's last revoked epoch has left."""

    def __init__(self) -> None:
        self._left: dict[int, Memory] = {}

    def collect(self, worker: WorkerStream, frame: app_pb2.WorkerFrame) -> None:
        """Store the piece of memory in a worker's frame, unless its epoch was cut off."""
        given = frame.memory
        partition, epoch = given.partition, given.epoch
        if not frame.HasField("memory") or worker.held.get(partition) != epoch:
            return
        piece = MemoryPiece(
            partition, epoch, given.size_bytes, given.offset, given.data, worker.hello.memory_format
        )
        if not piece.offset:
            self._left[partition] = Memory.announced_by(piece)
        self._left[partition].append(piece)

    def hand_to(self, worker: WorkerStream, assign: app_pb2.Assign) -> None:
        """Queue the memory for an assignment, if it is current."""
        born = bool(assign.ancestors) and assign.ancestors[0].epoch == assign.epoch
        memory = self._left.get(assign.ancestors[0].partition if born else assign.partition)
        if memory is None or why_cold(memory, Epoch(assign.epoch), worker.hello.memory_format):
            return
        assign.memory_follows = True
        for offset in range(0, max(memory.size_bytes, 1), MEMORY_PIECE_BYTES):
            piece = app_pb2.MemoryPiece(
                partition=assign.partition,
                epoch=assign.epoch,
                size_bytes=memory.size_bytes,
                offset=offset,
                data=memory.piece(offset, MEMORY_PIECE_BYTES).data,
            )
            worker.memory.append(piece)
