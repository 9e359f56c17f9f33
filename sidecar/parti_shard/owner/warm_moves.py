"""Warm moves at one member: memory in both directions, `prepare`, and the pace of handovers.

The owner reports the events of its worker. The driver makes the calls to other members that `calls`
lists, and reviews that list whenever the destination `MOVE_CALLS` is dirty.
"""

from collections.abc import Callable

from parti_shard.ids import Epoch, MemberId, PartitionId
from parti_shard.messages.batches import MemoryPiece, WorkerInput, WorkerOutput
from parti_shard.messages.context import Core
from parti_shard.messages.outboxes import destination_of
from parti_shard.owner.attached_worker import Worker
from parti_shard.owner.held_partition import HeldPartition, Stage
from parti_shard.owner.incoming_memory import IncomingMemory
from parti_shard.owner.memory import ANY_FORMAT
from parti_shard.owner.outgoing_memory import OutgoingMemory, Transfer
from parti_shard.owner.preparations import Preparations, PrepareCall, PrepareCalls

MOVE_CALLS = destination_of("move calls", 0)
# Announced moves hand over as many partitions at once as fit into this size, up to that number.
PACE_BYTES = 16 << 20
PACE_PARTITIONS_MAX = 16


class WarmMoves:
    """Passes memory and `prepare` between the attached worker and other members.

    `report` is called with the partition and epoch of a release that waited for its memory.
    """

    def __init__(self, core: Core, report: Callable[[PartitionId, Epoch], None]) -> None:
        self._core = core
        self._incoming = IncomingMemory(core)
        self._outgoing = OutgoingMemory(core, self._incoming, report)
        self._preparations = Preparations(core)
        self._prepare_calls = PrepareCalls(core)
        self._worker: Worker | None = None
        self._format = ""
        self._prepares = False
        # Whether the worker is known to use memory; an HTTP worker is not, until it gives or gets
        # some.
        self._uses_memory = False
        self._last_size_bytes: int | None = None  # None until the worker's first handover
        self._calls: list[Transfer | PrepareCall] = []

    # -- called by the driver

    def describe_worker(self, memory_format: str, *, prepares: bool) -> None:
        """Record what the worker supports; call it directly after attaching the worker."""
        self._format, self._prepares = memory_format, prepares
        self._uses_memory = memory_format not in ("", ANY_FORMAT)

    def calls(self) -> list[Transfer | PrepareCall]:
        """Return the calls to other members that should be running now."""
        return [*self._outgoing.transfers.values(), *self._prepare_calls.running.values()]

    def call_ended(self, call: Transfer | PrepareCall, now_ms: int, *, ok: bool) -> None:
        """Record the end of one of the `calls`."""
        if isinstance(call, Transfer):
            self._outgoing.transfer_ended(call, now_ms, arrived=ok)
        else:
            self._prepare_calls.ended(call)
        self._wake()

    def receive(self, piece: MemoryPiece, now_ms: int) -> None:
        """Store a piece of memory from another member. Raises PartiError if it is refused."""
        self._incoming.receive(piece, self._room_bytes(), now_ms)

    def prepare(self, partition: PartitionId, table_index: int, done: Callable[[], None]) -> None:
        """Ask the worker to prepare for a partition; call `done` when the owner may continue."""
        if self._prepares and partition < self._core.table.partitions:
            self._preparations.ask(partition, table_index, done)
            self._wake()
        else:
            done()

    def preparing(self) -> list[PartitionId]:
        """Return the partitions that the worker is preparing now."""
        return self._preparations.running()

    # -- called by the owner

    def worker_changed(self, worker: Worker | None) -> None:
        """Record that this worker has attached, or with None that the worker is gone."""
        self._worker, self._last_size_bytes = worker, None
        self.describe_worker("", prepares=False)
        self._incoming.deliveries.clear()
        self._preparations.worker_gone()

    def may_begin(self, holding: HeldPartition, target: MemberId, _now_ms: int) -> bool:
        """Return whether an announced move may begin its handover, and ask its target to prepare.

        The target is asked only if this member's worker prepares too, so that the moves of other
        applications cost no call.
        """
        partition, asks = holding.partition, self._prepares and target != self._core.me
        if asks and not self._prepare_calls.is_prepared(partition):
            if self._prepare_calls.begin(partition):
                self._wake()
            return False
        return self._has_room_for_handover()

    @property
    def paces(self) -> bool:
        """Whether the worker may leave memory, so that the end of a handover lets others begin."""
        return bool(self._format)

    def _has_room_for_handover(self) -> bool:
        worker, size_bytes = self._worker, self._last_size_bytes
        if worker is None or not self.paces or not (self._uses_memory or size_bytes is None):
            return True
        allowed = 1 if size_bytes is None else PACE_BYTES // max(size_bytes, 1)
        # A handover that waits for a long call moves no memory yet.
        running = sum(not holding.in_worker for holding in worker.revoking.values())
        running += len(self._outgoing.transfers)
        return running < max(1, min(allowed, PACE_PARTITIONS_MAX))

    def worker_input(self, worker: Worker, frame: WorkerInput, now_ms: int) -> None:
        """Process the memory and `prepared` of a worker's frame. Raises MalformedFrameError."""
        for piece in frame.memory:
            holding = worker.held.get(PartitionId(piece.partition))
            revoked = holding is not None and holding.stage is Stage.REVOKING
            if holding is not None and revoked and holding.epoch == piece.epoch and self._format:
                piece.format = piece.format or self._format
                self._uses_memory, self._last_size_bytes = True, piece.size_bytes
                self._outgoing.collect(holding, piece, self._room_bytes(), now_ms)
        self._preparations.prepared(frame.prepared)

    def released_by_worker(self, holding: HeldPartition, now_ms: int) -> None:
        """Begin to pass on the memory of a revoked epoch that the worker has released."""
        self._last_size_bytes = self._last_size_bytes or 0
        self._outgoing.released_by_worker(holding, now_ms)
        self._wake()

    def holds_back(self, partition: PartitionId, epoch: Epoch) -> bool:
        """Return whether the release of this epoch has to wait for a transfer."""
        return self._outgoing.holds_back(partition, epoch)

    def fill(self, out: WorkerOutput, now_ms: int) -> bool:
        """Add memory and orders to prepare to the worker's frame; return whether any exist."""
        warm: list[int] = []
        for partition, epoch in out.assign:
            self._preparations.assigned(PartitionId(partition))
            if self._is_warm(PartitionId(partition), Epoch(epoch), now_ms):
                warm.append(partition)
        out.memory_follows, out.memory = warm, self._incoming.take_piece()
        out.prepare = list(self._preparations.orders.items())
        self._preparations.orders.clear()
        self._wake()
        return out.memory is not None or bool(out.prepare)

    def _is_warm(self, partition: PartitionId, epoch: Epoch, now_ms: int) -> bool:
        """Queue the memory of an assignment if it has any, and count the start."""
        stats, problem = self._core.stats, self._incoming.assign(partition, epoch, self._format)
        if not problem:
            stats.warm_starts += 1
            self._uses_memory = True
            self._core.note(partition, now_ms, f"starts with memory, epoch {epoch}")
        elif self._uses_memory:
            stats.cold_starts[problem] = stats.cold_starts.get(problem, 0) + 1
            self._core.note(partition, now_ms, f"starts without memory, epoch {epoch}: {problem}")
        return not problem

    def review(self, now_ms: int) -> None:
        """Apply the deadlines and the table's changes."""
        no_memory = self._outgoing.is_empty and self._incoming.is_empty
        no_calls = self._prepare_calls.is_empty and self._preparations.is_empty
        if no_memory and no_calls and not self._calls:
            self._core.stats.memory_bytes = 0
            return
        self._outgoing.review(now_ms)
        self._incoming.expire(now_ms)
        self._prepare_calls.review()
        self._preparations.review()
        self._core.stats.memory_bytes = self._core.limits.memory_bytes_max - self._room_bytes()
        self._wake()

    def _room_bytes(self) -> int:
        held = {*self._incoming.memories(), *self._outgoing.memories()}
        return self._core.limits.memory_bytes_max - sum(memory.size_bytes for memory in held)

    def _wake(self) -> None:
        """Mark the worker dirty if it has output here, and the driver if `calls` has changed."""
        worker, calls = self._worker, self.calls()
        if worker is not None and (self._incoming.deliveries or self._preparations.orders):
            worker.has_warm_output = True
            self._core.dirty[worker.destination] = None
        if calls != self._calls:
            self._calls = calls
            self._core.dirty[MOVE_CALLS] = None
