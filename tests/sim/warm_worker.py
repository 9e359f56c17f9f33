"""A simulated worker that passes memory on and prepares, and the check that memory is current.

Each key slot has a counter in a fenced database, which every start and every message increments. A
worker caches the counters of its partitions, and leaves that cache as its memory.
"""

from __future__ import annotations

import json
from collections import Counter
from functools import partial
from random import Random
from typing import TYPE_CHECKING

from parti_proto import app_pb2
from tests.sim.applications import Epoch, Row, Worker, WorkerBehaviour
from tests.sim.timeline import MS

if TYPE_CHECKING:
    from tests.sim.machine import Machine
    from tests.sim.network import End
    from tests.sim.process import Process

PIECE_BYTES = 6  # small, so that transfers have several pieces and can be interrupted
FORMATS = ("a",) * 7 + ("b",)
GIVES = 0.8  # share of revocations that leave memory
PREPARE_US = (0, 100 * MS)
PREPARE_HANGS = 0.05


class Database:
    """The counters of all slots, each behind the fence of the newest epoch that has written."""

    def __init__(self) -> None:
        self.values: Counter[int] = Counter()
        self.fences: Counter[int] = Counter()

    def increment(self, cache: dict[int, int], epoch: int) -> None:
        """Increment the cached counters that the epoch may write; their cache must be current."""
        for slot, value in cache.items():
            if epoch >= self.fences[slot]:
                stored = self.values[slot]
                assert value == stored, f"stale memory in epoch {epoch}: {value}, not {stored}"
                self.fences[slot] = epoch
                self.values[slot] = cache[slot] = value + 1


class WarmWorker(Worker):
    """A worker with a memory format, which also answers `Prepare`."""

    def __init__(
        self, machine: Machine, rng: Random, name: str, behaviour: WorkerBehaviour
    ) -> None:
        super().__init__(machine, rng, name, behaviour)
        self._format = rng.choice(FORMATS)
        self._arriving: dict[Row, tuple[bytes, int | None]] = {}  # the data so far, and its size
        self._caches: dict[Row, dict[int, int]] = {}

    def _accept(self, server: Process, end: End) -> bool:
        accepted = super()._accept(server, end)
        if accepted:
            server.router.warm.describe_worker(self._format, prepares=True)
        return accepted

    def _read(self, data: bytes) -> None:
        frame = app_pb2.SidecarFrame.FromString(data)
        for assign in frame.assign:
            if assign.memory_follows:
                self._arriving[assign.partition, assign.epoch] = b"", None
        if frame.HasField("memory"):
            piece = frame.memory
            before, _ = self._arriving[piece.partition, piece.epoch]
            assert len(before) == piece.offset, f"incomplete memory before {piece}"
            self._arriving[piece.partition, piece.epoch] = before + piece.data, piece.size_bytes
        for order in frame.prepare:
            if not order.abandoned and self.rng.random() >= PREPARE_HANGS:
                answer = app_pb2.WorkerFrame(prepared=[order.partition])
                self.after(self.rng.randint(*PREPARE_US), partial(self._send_frame, answer))
            self.sim.counts["prepare abandoned" if order.abandoned else "prepare"] += 1
        super()._read(data)

    def _started(self, epoch: Epoch) -> None:
        memory, size_bytes = self._arriving.get(epoch.row, (None, None))
        if memory is not None and size_bytes is None and not epoch.cut:
            self.after(MS, partial(self._started, epoch))
            return
        if not epoch.cut:
            assert memory is None or len(memory) == size_bytes, f"incomplete memory {memory!r}"
            self._load(epoch.row, memory)
        super()._started(epoch)

    def _load(self, row: Row, memory: bytes | None) -> None:
        values = self.sim.database.values
        if memory is not None:
            written_in, pairs = json.loads(memory)
            assert written_in == self._format, f"memory of the format {written_in}"
            values = dict(pairs)
        slots = range(row[0], self.sim.plan.slots, self._moduli[row])
        self._caches[row] = {slot: values[slot] for slot in slots}
        self.sim.database.increment(self._caches[row], row[1])
        self.sim.counts["cold start" if memory is None else "warm start"] += 1

    def _handled(self, epoch: Epoch, item_id: int) -> None:
        if self._epochs.get(epoch.row) is epoch:
            self.sim.database.increment(self._caches[epoch.row], epoch.row[1])
        super()._handled(epoch, item_id)

    def _give_back(self, epoch: Epoch) -> None:
        """Leave memory even for an epoch that was cut off or failed: the sidecar must decide."""
        cache = self._caches.pop(epoch.row, None)
        if cache is not None and self.rng.random() < GIVES:
            frame = app_pb2.WorkerFrame()
            frame.memory.partition, frame.memory.epoch = epoch.row
            frame.memory.data = json.dumps([self._format, list(cache.items())]).encode()
            frame.memory.size_bytes = len(frame.memory.data)
            self._send_frame(frame)
        super()._give_back(epoch)
