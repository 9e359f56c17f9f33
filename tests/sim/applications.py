"""Simulated workers and clients, which speak the application protocol in its real encoding."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections import deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from functools import cache, partial
from itertools import count, islice
from random import Random
from typing import TYPE_CHECKING

from parti_proto import app_pb2, errors_pb2
from parti_shard.errors import Reason
from parti_shard.keys import partition_of
from parti_sidecar.rpc.status import failure_from
from tests.sim import shared_calls
from tests.sim.actors import Actor
from tests.sim.network import End
from tests.sim.timeline import MS

if TYPE_CHECKING:
    from tests.sim.machine import Machine
    from tests.sim.process import Process

AGAIN_US = 100 * MS  # approximate delay before reopening a lost stream
EXECUTED_NO = 0
BY_KEY = 0.2  # share of messages that are sent by key, and with headers
KEY_ORDER = 0.8  # share of workers that announce key order, in plans that have it
KEYS = (0, 0, 0, 1, 2)  # in those plans, which of its partition's keys a message gets
NO_PARTITION = 0xFFFFFFFF

Row = tuple[int, int]  # partition, epoch


class Application(Actor, ABC):
    """Keeps one stream to the sidecar of its machine."""

    def __init__(self, machine: Machine, rng: Random, name: str) -> None:
        super().__init__(machine, rng)
        self.name = name
        self.end: End | None = None
        self.after(0, self._connect)

    @abstractmethod
    def _accept(self, server: Process, end: End) -> bool:
        """Open the stream at the sidecar; return False if it refuses."""

    def _opened(self) -> None:
        """Handle the opening of the stream."""

    def _lost(self) -> None:
        """Handle the loss of the stream."""

    @abstractmethod
    def _read(self, data: bytes) -> None:
        """Handle a frame from the sidecar."""

    def _connect(self) -> None:
        self.sim.network.connect(
            self, self.machine.process, self._accept, self._open, lambda _refused: self._again()
        )

    def _open(self, end: End) -> None:
        self.end = end
        end.on_frame, end.on_closed = self._read, self._closed
        self._opened()

    def _closed(self) -> None:
        self.end = None
        self._lost()
        self._again()

    def _again(self) -> None:
        self.after(self.rng.randint(AGAIN_US // 2, AGAIN_US * 2), self._connect)


@dataclass
class WorkerBehaviour:
    """How a worker behaves."""

    handle_us: tuple[int, int] = (0, 3 * MS)
    start_us: tuple[int, int] = (0, 5 * MS)
    hangs: float = 0.0  # share of messages that never end
    cannot_start: float = 0.0  # share of assignments that it fails to start
    never_releases: bool = False
    slow: float = 0.0  # share of messages that take one or two leases
    refuses_lapsed: bool = False  # it answers LEASE_EXPIRED instead of holding its messages


@dataclass
class Epoch:
    """One assignment at the worker."""

    row: Row
    waiting: deque[tuple[int, bytes]] = field(default_factory=deque)
    running: bool = False
    started: bool = False
    revoked: bool = False
    cut: bool = False


class Worker(Application):
    """Handles the messages of each partition one after the other, like the SDK's worker."""

    def __init__(
        self, machine: Machine, rng: Random, name: str, behaviour: WorkerBehaviour
    ) -> None:
        super().__init__(machine, rng, name)
        self.behaviour = behaviour
        self._moduli: dict[Row, int] = {}
        self._epochs: dict[Row, Epoch] = {}
        self._lease_until_ms = 0
        self.on_step: Callable[[], None] | None = None  # called before each event
        self.on_stopped: Callable[[], None] | None = None  # called once, when its stream ends
        self.exits_with_stream = False
        self.has_background_work = False

    def enter(self, action: Callable[[], object]) -> None:
        if self.on_step is not None:
            self.on_step()
        super().enter(action)

    def die(self, *, quietly: bool = False) -> None:
        super().die(quietly=quietly)
        self._report_stop()

    def _report_stop(self) -> None:
        on_stopped, self.on_stopped = self.on_stopped, None
        if on_stopped is not None:
            on_stopped()

    def leased_epochs(self) -> list[Row]:
        """Return the epochs under which this worker would begin a handler now, if it ran."""
        if not self.alive or self._lapsed():
            return []
        return [row for row, epoch in self._epochs.items() if not epoch.cut]

    def _accept(self, server: Process, end: End) -> bool:
        key_order = self.sim.plan.key_order and self.rng.random() < KEY_ORDER
        methods: frozenset[str] = frozenset()
        if key_order and self.sim.plan.shared_methods:
            methods = self.rng.choice(shared_calls.ANNOUNCED)
        holds = not self.behaviour.refuses_lapsed
        hello = {"key_order": key_order, "shared_methods": methods}
        hello["has_background_work"] = self.has_background_work
        return server.accept_worker(self.name, 40, 10, end, holds=holds, **hello)

    def _lost(self) -> None:
        for epoch in self._epochs.values():
            epoch.cut = True
            epoch.waiting.clear()
        self._epochs.clear()
        self._lease_until_ms = 0
        self._report_stop()
        if self.exits_with_stream:
            self.die()

    def _read(self, data: bytes) -> None:
        frame = app_pb2.SidecarFrame.FromString(data)
        # The SDKs read the lease last, so that a new session's lease revives no cancelled epoch.
        is_lease_last = self.sim.plan.checks_failover
        if frame.HasField("lease") and not is_lease_last:
            self._prolong(frame.lease.until_boottime_ms)
        for assign in frame.assign:
            self._assign((assign.partition, assign.epoch))
            self._moduli[assign.partition, assign.epoch] = assign.partitions
            self.sim.fence_checks.assigned(assign, self.sim.raft_checks.canon.table)
        if frame.HasField("deliver"):
            self._deliver(frame.deliver)
        for cancel in frame.cancel:
            self._end_epoch((cancel.partition, cancel.epoch), cut=True)
        for revoke in frame.revoke:
            self._end_epoch((revoke.partition, revoke.epoch), cut=False)
        if frame.HasField("lease") and is_lease_last:
            self._prolong(frame.lease.until_boottime_ms)

    def _prolong(self, lease_until_ms: int) -> None:
        """Extend the lease, and resume the messages that waited for it."""
        lapsed = self._lapsed()
        self._lease_until_ms = lease_until_ms
        if lapsed:
            for epoch in list(self._epochs.values()):
                self._run(epoch)

    def _lapsed(self) -> bool:
        return self.sim.workers_check_lease and self.now_ms() >= self._lease_until_ms

    def _assign(self, row: Row) -> None:
        assert row not in self._epochs, f"{row} assigned twice"
        epoch = self._epochs[row] = Epoch(row)
        self.after(self.rng.randint(*self.behaviour.start_us), partial(self._started, epoch))

    def _started(self, epoch: Epoch) -> None:
        if epoch.cut:
            return
        if self.behaviour.cannot_start and self.rng.random() < self.behaviour.cannot_start:
            self.sim.counts["fault: partition given back"] += 1
            self._give_back(epoch)
            return
        epoch.started = True
        if epoch.revoked:
            self._release_if_idle(epoch)
        else:
            frame = app_pb2.WorkerFrame()
            frame.started.add(partition=epoch.row[0], epoch=epoch.row[1])
            self._send_frame(frame)

    def _deliver(self, deliver: app_pb2.Deliver) -> None:
        rows = zip(deliver.id, deliver.partition, deliver.epoch, deliver.payload, strict=True)
        headers = dict(zip(deliver.headers_at, deliver.headers, strict=True))
        for position, (item_id, partition, number, uid) in enumerate(rows):
            key = deliver.key[position] if deliver.key else b""
            assert not key or partition_of(key, self._moduli[partition, number]) == partition, key
            assert headers.get(position, b"") == (uid if key else b""), f"headers of {uid!r}"
            epoch = self._epochs.get((partition, number))
            if epoch is None or epoch.revoked or epoch.cut:
                self._refuse(item_id, Reason.STALE_EPOCH)
                continue
            assert epoch.started, f"{epoch.row} gets messages before it has started"
            epoch.waiting.append((item_id, uid))
            if self.sim.plan.shared_methods and self.sim.message_checks.sent[uid].awaits:
                self._report_awaiting(key)
            self._run(epoch)

    def _report_awaiting(self, key: bytes) -> None:
        frame = app_pb2.WorkerFrame(awaiting_keys=[key])
        self.after(self.rng.randint(0, 300 * MS), partial(self._send_frame, frame))

    def _run(self, epoch: Epoch) -> None:
        while epoch.waiting and not epoch.running:
            if self._lapsed() and not epoch.cut and not self.behaviour.refuses_lapsed:
                break
            item_id, uid = epoch.waiting.popleft()
            if epoch.cut:
                self._refuse(item_id, Reason.STALE_EPOCH)
            elif self._lapsed():
                self.sim.counts["fault: worker answers LEASE_EXPIRED"] += 1
                self.sim.message_checks.sent_again(uid)  # the protocol warns that it can be passed
                self._refuse(item_id, Reason.LEASE_EXPIRED)
            else:
                epoch.running = True
                self.sim.message_checks.executed(self.name, uid, epoch.row[1])
                if self.sim.plan.checks_failover:
                    self.sim.failover_checks.handler_begins(self.name, *epoch.row)
                if self.rng.random() < self.behaviour.hangs:
                    self.sim.counts["fault: message hangs"] += 1
                    return
                handle_us = self.rng.randint(*self.behaviour.handle_us)
                if self.behaviour.slow and self.rng.random() < self.behaviour.slow:
                    handle_us = int(self.rng.uniform(1, 2) * self.sim.plan.lease_ttl_ms * MS)
                self.after(handle_us, partial(self._handled, epoch, item_id))
        self._release_if_idle(epoch)

    def _handled(self, epoch: Epoch, item_id: int) -> None:
        if self._epochs.get(epoch.row) is not epoch:
            return  # from a closed stream: its id now refers to another message
        epoch.running = False
        frame = app_pb2.WorkerFrame()
        frame.results.id.append(item_id)
        frame.results.payload.append(b"done")
        self._send_frame(frame)
        self._run(epoch)

    def _refuse(self, item_id: int, reason: Reason) -> None:
        frame = app_pb2.WorkerFrame()
        frame.results.id.append(item_id)
        frame.results.payload.append(b"")
        detail = errors_pb2.ErrorDetail(reason=int(reason), executed=EXECUTED_NO)  # type: ignore[arg-type]
        frame.results.errors.append(errors_pb2.ItemError(position=0, detail=detail))
        self._send_frame(frame)

    def _end_epoch(self, row: Row, *, cut: bool) -> None:
        epoch = self._epochs.get(row)
        if epoch is None:
            return
        epoch.revoked = True
        epoch.cut = epoch.cut or cut
        self._run(epoch)

    def _release_if_idle(self, epoch: Epoch) -> None:
        idle = epoch.revoked and not epoch.running and not epoch.waiting
        if not idle or not (epoch.started or epoch.cut):
            return
        if self.behaviour.never_releases:
            self.sim.counts["fault: release withheld"] += 1
            return
        self._give_back(epoch)

    def _give_back(self, epoch: Epoch) -> None:
        if self._epochs.pop(epoch.row, None) is not None:
            frame = app_pb2.WorkerFrame()
            frame.released.add(partition=epoch.row[0], epoch=epoch.row[1])
            self._send_frame(frame)

    def _send_frame(self, frame: app_pb2.WorkerFrame) -> None:
        if self.end is not None and self.end.open:
            self.end.send(frame.SerializeToString())


@cache
def key_of(partition: int, partitions: int, index: int = 0) -> bytes:
    """Return one of the keys that map to this partition."""
    keys = (b"%d" % number for number in count())
    own = (key for key in keys if partition_of(key, partitions) == partition)
    return next(islice(own, index, None))


class Client(Application):
    """Sends to all partitions through its sidecar, and records the outcomes."""

    def __init__(self, machine: Machine, rng: Random, name: str) -> None:
        super().__init__(machine, rng, name)
        self._last_id = 0
        self._waiting: dict[int, tuple[bytes, Callable[[bool], None] | None]] = {}
        self.after(rng.randrange(50 * MS), self._work)

    @property
    def unanswered(self) -> int:
        return len(self._waiting)

    def _accept(self, server: Process, end: End) -> bool:
        return server.accept_client(end)

    def _lost(self) -> None:
        waiting, self._waiting = self._waiting, {}
        for uid, done in waiting.values():
            self.sim.message_checks.abandoned(uid)
            if done is not None:
                done(False)

    def die(self, *, quietly: bool = False) -> None:
        self._lost()
        super().die(quietly=quietly)

    def _work(self) -> None:
        plan = self.sim.plan
        if self.sim.load_on:
            messages = self.rng.choice((1, 1, 2, 6))
            partitions = [self.rng.randrange(plan.slots) for _ in range(messages)]
            if plan.shared_methods:
                partitions = shared_calls.burst(self.rng, plan.slots)
            self.send(partitions, self.rng.choice(plan.timeouts_ms), idempotent_share=0.3)
        self.after(self.rng.randint(*plan.send_every_us), self._work)

    def send(
        self,
        partitions: list[int],
        timeout_ms: int,
        *,
        idempotent_share: float,
        done: Sequence[Callable[[bool], None]] = (),
    ) -> bool:
        """Send one frame; return False if no stream accepts it now. `done` gets each result."""
        end = self.end
        if end is None or not end.open or end.full:
            return False
        frame = app_pb2.SendFrame()
        for position, target in enumerate(partitions):
            self._last_id += 1
            uid = f"{self.name}:{self._last_id}".encode()
            idempotent = self.rng.random() < idempotent_share
            index = self.rng.choice(KEYS) if self.sim.plan.key_order else None
            if self.sim.plan.shared_methods:
                uid = shared_calls.call(uid, self.rng)
            self.sim.message_checks.send(uid, target, index, idempotent=idempotent)
            self._waiting[self._last_id] = uid, done[position] if done else None
            frame.id.append(self._last_id)
            by_key = self.rng.random() < BY_KEY or target >= self.sim.plan.partitions
            by_key = by_key or index is not None
            frame.partition.append(NO_PARTITION if by_key else target)
            frame.key.append(key_of(target, self.sim.plan.slots, index or 0) if by_key else b"")
            frame.payload.append(uid)
            if by_key:
                frame.headers_at.append(position)
                frame.headers.append(uid)
            frame.timeout_ms.append(timeout_ms)
            if idempotent:
                frame.idempotent_at.append(position)
        end.send(frame.SerializeToString())
        return True

    def _read(self, data: bytes) -> None:
        frame = app_pb2.ResultFrame.FromString(data)
        failures = {error.position: failure_from(error.detail) for error in frame.errors}
        for position, (item_id, epoch) in enumerate(zip(frame.id, frame.epoch, strict=True)):
            uid, done = self._waiting.pop(item_id)
            failure = failures.get(position)
            self.sim.message_checks.answered(uid, epoch, failure)
            if done is not None:
                done(failure is None)
