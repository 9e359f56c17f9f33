"""An in-process sidecar for the unit tests of applications.

It speaks the real protocol on a loopback port, but is a one-member cluster without Raft or peers.
It owns every partition, and the test controls moves, leases and failures. Its key-value store
(`store`) is the real implementation. Keys map to partitions as in a real cluster.
"""

import asyncio
from bisect import insort
from collections import defaultdict, deque
from collections.abc import Callable, Iterable
from contextlib import suppress
from operator import attrgetter
from types import TracebackType
from typing import Final, Self

from parti._arguments import bounded, seconds, seconds_or_none, whole
from parti._errors import Executed, Reason
from parti._keys import PARTITIONS_MAX, partition_of
from parti._limits import (
    HEADERS_BYTES_MAX,
    KEY_BYTES_MAX,
    PROTOCOL_VERSION,
    TIMEOUT_MS_MAX,
    WAIT_MS_MAX,
)
from parti._values import boottime_ms
from parti.testing._service import Server
from parti.testing._store import FakeStore
from parti.testing._streams import (
    ClientStream,
    Routed,
    Sink,
    WorkerStream,
    error_detail,
    messages_in,
)
from parti.testing._warm import MEMORY_BYTES_MAX, FakeMemories
from parti_common.formats import chains
from parti_common.tasks import start_task
from parti_proto import app_pb2, errors_pb2
from parti_sidecar.embedding import Epoch, PartitionId, Splits, Wire, add_lineage, split_problem

MEMBER_ID: Final = 1
PARKED_PER_PARTITION_MAX: Final = 4_096
STREAMS_MAX: Final = 2_048  # as a real sidecar reports it; not enforced
SWEEP_EVERY_S: Final = 0.01
LEASE_FOR_EVER_MS: Final = TIMEOUT_MS_MAX * 24


def lease_until(until_ms: int | None) -> app_pb2.Lease:
    """Return a lease that ends at this boot time; with None, one that outlasts any test."""
    now_ms = boottime_ms()
    if until_ms is None:
        until_ms = now_ms + LEASE_FOR_EVER_MS
    return app_pb2.Lease(until_boottime_ms=max(0, until_ms), written_boottime_ms=now_ms)


class FakeLoad:
    """The sums of all reports, by partition. A worker reports once a second."""

    def __init__(self) -> None:
        self.seconds: defaultdict[int, float] = defaultdict(float)  # time in handlers
        self.charges: defaultdict[int, float] = defaultdict(float)

    def add(self, report: app_pb2.Load) -> None:
        """Add a worker's report."""
        for sums, amounts in ((self.seconds, report.seconds), (self.charges, report.charges)):
            for partition, amount in zip(report.partition, amounts, strict=False):
                sums[partition] += amount


class FakeSidecar:
    """A controllable sidecar: `async with FakeSidecar() as sidecar: Client(sidecar.address)`.

    Each async control method waits for its effect: when `move` returns, the worker has released
    the partition and started it again under a new epoch.
    """

    def __init__(
        self,
        *,
        partitions: int = 16,
        in_flight_max: int = 4_096,
        payload_bytes_max: int = 1 << 20,
        protocol_version: int = PROTOCOL_VERSION,
        store_bytes_max: int = 32 << 20,
        cluster_id: str = "fake",
    ) -> None:
        """Prepare a cluster of one member.

        Args:
            partitions: the number of partitions.
            in_flight_max: the limit of unanswered messages per client.
            payload_bytes_max: larger payloads are refused.
            protocol_version: reported to clients and workers.
            store_bytes_max: the capacity of the key-value store.
            cluster_id: reported to clients and workers.
        """
        self.partitions = bounded(partitions, "number of partitions", 1, PARTITIONS_MAX)
        self.received_count = 0
        self.in_flight_most = 0  # the most unanswered messages seen from one client
        self.table_index = 1
        self.store = FakeStore(store_bytes_max)
        self.load = FakeLoad()  # the reported `seconds` and `charges`, each by partition
        self._welcome = app_pb2.Welcome(
            protocol_version=protocol_version,
            cluster_id=cluster_id,
            member_id=MEMBER_ID,
            member_name="fake-0",
            partitions=partitions,
            payload_bytes_max=payload_bytes_max,
            in_flight_max=in_flight_max,
            streams_max=STREAMS_MAX,
            key_bytes_max=KEY_BYTES_MAX,
            headers_bytes_max=HEADERS_BYTES_MAX,
            memory_bytes_max=MEMORY_BYTES_MAX,
        )
        self._memories = FakeMemories()
        self._epochs = [0] * partitions
        self.splits = Splits(self.partitions)
        self._free: set[int] = set()  # revoked, and not assigned again
        self._parked: dict[int, deque[Routed]] = {}
        self._in_flight: dict[Sink, int] = {}
        self._refusals: deque[errors_pb2.ErrorDetail] = deque()
        self._held = False
        self._lease_until_ms: int | None = None
        self._worker: WorkerStream | None = None
        self._clients: set[ClientStream] = set()
        self._changed = asyncio.Event()
        self._server = Server(self)
        self._sweeper: asyncio.Task[None] | None = None

    @property
    def address(self) -> str:
        """The address for clients and workers."""
        return f"127.0.0.1:{self._server.port}"

    async def __aenter__(self) -> Self:
        """Start on a free loopback port."""
        await self._server.start()
        self._sweeper = start_task(self._sweep_for_ever())
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        assert self._sweeper is not None
        self._sweeper.cancel()
        await asyncio.wait({self._sweeper})
        await self.stop()

    # --- what tests control ---

    async def stop(self) -> None:
        """Drop all connections and stop listening, like a crashed sidecar."""
        self.drop_clients()
        self.drop_worker()
        await self._server.stop()
        self._parked.clear()

    async def start(self) -> None:
        """Listen again at the same address after `stop`."""
        await self._server.start()

    def drop_clients(self) -> None:
        """Break the streams of all clients."""
        for client in list(self._clients):
            client.end()

    def drop_worker(self) -> None:
        """Break the stream of the worker."""
        if self._worker is not None:
            self._worker.end()

    def refuse(
        self,
        reason: Reason,
        *,
        executed: Executed = Executed.NO,
        times: int = 1,
        retry_after_ms: int = 0,
    ) -> None:
        """Answer the next `times` messages with this error instead of delivering them."""
        detail = error_detail(
            Reason(reason), executed, "refused by FakeSidecar.refuse", retry_after_ms
        )
        self._refusals.extend([detail] * whole(times, "number of times"))

    def hold(self) -> None:
        """Hold back all further messages instead of delivering them, until `resume`."""
        self._held = True

    def resume(self) -> None:
        """Undo `hold` and deliver the parked messages first."""
        self._held = False
        for partition in list(self._parked):
            self._unpark(partition)

    def set_lease(self, remaining_ms: int) -> None:
        """Send the worker a lease that ends in `remaining_ms`; a negative one has expired."""
        self._lease_until_ms = boottime_ms() + whole(remaining_ms, "number of milliseconds")
        if self._worker is not None:
            self._worker.send(app_pb2.SidecarFrame(lease=lease_until(self._lease_until_ms)))

    async def revoke(self, partition: int, timeout: float = 10.0) -> None:  # noqa: ASYNC109
        """Take a partition from the worker, gracefully; its messages are parked."""
        self._check(partition)
        within_ms = int(min(max(seconds(timeout), 0) * 1000, WAIT_MS_MAX))
        self._free.add(partition)
        self.table_index += 1
        worker = self._worker
        if worker is None or partition not in worker.held:
            return
        worker.revoking.add(partition)
        epoch = worker.held[partition]
        revoke = app_pb2.Revoke(partition=partition, epoch=epoch, within_ms=within_ms)
        worker.send(app_pb2.SidecarFrame(revoke=[revoke]))
        await self.wait_until(lambda: worker.held.get(partition) != epoch, timeout)

    async def assign(self, partition: int, timeout: float = 10.0) -> int:  # noqa: ASYNC109
        """Give a partition to the worker under a new epoch; return the epoch."""
        self._check(partition)
        if partition in self.splits.unborn:
            raise ValueError(f"partition {partition} begins when its parent is split")
        self._free.discard(partition)
        worker = self._worker
        if worker is not None:
            self._assign(worker, [partition])
            epoch = self._epochs[partition]
            await self.wait_until(lambda: worker.started.get(partition) == epoch, timeout)
        return self._epochs[partition]

    async def move(self, partition: int, timeout: float = 10.0, *, patience: float = 0) -> int:  # noqa: ASYNC109
        """Let the worker prepare a partition, revoke it and assign it again; return the epoch.

        For up to `patience` seconds, the partition first keeps serving until no call is running.
        """
        self._check(partition)
        worker = self._worker
        if worker is not None and worker.hello.prepares:
            worker.prepare(partition)
            await self.wait_until(lambda: partition not in worker.preparing, timeout)
        if worker is not None and seconds(patience, "patience") > 0:
            with suppress(TimeoutError):
                await self.wait_until(lambda: worker.is_quiet(partition), patience)
        await self.revoke(partition, timeout)
        return await self.assign(partition, timeout)

    async def split(self, partitions: int, *, only: Iterable[int] | None = None) -> None:
        """Split the cluster into this number of partitions.

        If `only` is given, just these parents are divided, and calling again continues the split.
        A revoked parent is divided when it is assigned.
        """
        if whole(partitions, "number of partitions") != self.partitions:
            problem = split_problem(self.partitions, partitions)
            if problem or self.splits.pending:
                raise ValueError(problem or f"the split to {self.partitions} is not over")
            self.splits.begin(partitions)
            self._epochs += [0] * (partitions - self.partitions)
            self._free.update(self.splits.unborn)
            self.partitions = self._welcome.partitions = partitions
        for parent in sorted(self.splits.pending - self._free) if only is None else only:
            await self.move(parent)
        if self._worker is not None:
            await self.wait_started()

    def cut_off(self, partition: int) -> None:
        """Cancel a partition at the worker; its running messages get `UnknownOutcome`."""
        self._check(partition)
        worker = self._worker
        assert worker is not None, "no worker is attached"
        self._free.add(partition)
        self.table_index += 1
        epoch = worker.held.pop(partition)
        worker.started.pop(partition, None)
        for message_id, message in list(worker.outstanding.items()):
            if message.partition == partition:
                worker.answered(message_id)
                self._fail(message, Reason.OWNER_LOST, Executed.UNKNOWN, "cut off")
        cancel = app_pb2.Cancel(partition=partition, epoch=epoch)
        worker.send(app_pb2.SidecarFrame(cancel=[cancel]))

    async def wait_started(self, timeout: float = 10.0) -> None:  # noqa: ASYNC109
        """Wait until the worker serves every partition that was not revoked."""
        await self.wait_until(self._all_started, timeout)

    async def wait_until(self, condition: Callable[[], bool], timeout: float) -> None:  # noqa: ASYNC109
        """Wait until a condition over this sidecar holds; TimeoutError otherwise."""
        async with asyncio.timeout(seconds_or_none(timeout)):
            while not condition():
                self._changed.clear()
                await self._changed.wait()

    # --- what tests inspect ---

    def epoch_of(self, partition: int) -> int:
        """Return the newest epoch of a partition."""
        self._check(partition)
        return self._epochs[partition]

    def partition_of(self, key: bytes | str) -> int:
        """Return the partition that a key belongs to."""
        return self.splits.holder(partition_of(key, self.partitions))

    def _check(self, partition: int) -> None:
        bounded(partition, "partition", 0, self.partitions - 1)

    @property
    def parked_count(self) -> int:
        """How many messages wait for the worker."""
        return sum(len(parked) for parked in self._parked.values())

    @property
    def running_count(self) -> int:
        """How many messages the worker has not answered."""
        return len(self._worker.outstanding) if self._worker is not None else 0

    # --- what the service calls ---

    def client_joined(self, wire: Wire) -> ClientStream:
        """Create and register the stream of a new client."""
        client = ClientStream(self, wire, self._welcome)
        self._clients.add(client)
        self._changed.set()
        return client

    def client_left(self, client: ClientStream) -> None:
        self._clients.discard(client)
        self._in_flight.pop(client, None)
        self._changed.set()

    def take(self, client: ClientStream, frame: app_pb2.SendFrame) -> None:
        """Route the messages of a frame."""
        self._in_flight[client] = self._in_flight.get(client, 0) + len(frame.id)
        self.in_flight_most = max(self.in_flight_most, self._in_flight[client])
        for message in messages_in(frame, client):
            self.route(message)
        self._changed.set()

    def route(self, message: Routed) -> None:
        """Deliver, park or refuse one message."""
        self.received_count += 1
        message.seq = self.received_count
        if message.key:
            message.partition = self.partition_of(message.key)
        partition = message.partition
        if self._refusals:
            self._settle(message, b"", self._refusals.popleft())
        elif not 0 <= partition < self.partitions:
            self._fail(message, Reason.BAD_PARTITION, Executed.NO, "no such partition")
        elif partition in (waiting := chains.waiting_partitions(message.headers)):
            self._fail(message, Reason.INVALID_ARGUMENT, Executed.NO, waiting[partition])
        elif len(message.payload) > self._welcome.payload_bytes_max:
            self._fail(message, Reason.PAYLOAD_TOO_LARGE, Executed.NO, "too large")
        elif not self._parked.get(partition) and self._deliverable(partition):
            assert self._worker is not None
            self._worker.deliver(message)
        elif len(self._parked.setdefault(partition, deque())) >= PARKED_PER_PARTITION_MAX:
            self._fail(message, Reason.PARKING_FULL, Executed.NO, "parking is full")
        else:
            self._parked[partition].append(message)

    def worker_joined(self, hello: app_pb2.Hello, wire: Wire) -> WorkerStream:
        """Assign every partition to a new worker, detaching the previous one."""
        if self._worker is not None:
            self._worker.send(
                app_pb2.SidecarFrame(
                    closed=f"replaced by {hello.name}", closed_reason=errors_pb2.REASON_CONFLICT
                )
            )
            self.worker_left(self._worker)
        worker = self._worker = WorkerStream(self, wire, hello)
        self._welcome.boottime_ms = boottime_ms()
        lease = lease_until(self._lease_until_ms)
        worker.send(app_pb2.SidecarFrame(welcome=self._welcome, lease=lease))
        self._assign(worker, [one for one in range(self.partitions) if one not in self._free])
        return worker

    def worker_left(self, worker: WorkerStream) -> None:
        """Detach a worker and fail its unanswered messages with an unknown outcome."""
        worker.end()
        if self._worker is worker:
            self._worker = None
        worker.held.clear()
        worker.started.clear()
        for message_id in list(worker.outstanding):
            message = worker.answered(message_id)
            assert message is not None
            detail = error_detail(Reason.WORKER_LOST, Executed.UNKNOWN, "the worker disconnected")
            detail.worker_died = True
            self._settle(message, b"", detail)
        self._changed.set()

    def worker_said(self, worker: WorkerStream, frame: app_pb2.WorkerFrame) -> None:
        """Process the parts of a worker's frame in field order."""
        for started in frame.started:
            if worker.held.get(started.partition) == started.epoch:
                worker.started[started.partition] = started.epoch
                self._unpark(started.partition)
        self._take_results(worker, frame.results)
        self._memories.collect(worker, frame)
        self.load.add(frame.load)
        for released in frame.released:
            if worker.held.get(released.partition) == released.epoch:
                del worker.held[released.partition]
                worker.started.pop(released.partition, None)
        if frame.closing and not worker.closing:
            worker.revoke_all()
        self._changed.set()

    def locate(self, partition: int) -> app_pb2.PartitionState:
        """Return the state of a partition."""
        free = partition in self._free
        return app_pb2.PartitionState(
            partition=partition,
            owner=0 if free else MEMBER_ID,
            epoch=self._epochs[partition],
            phase=app_pb2.PHASE_FREE if free else app_pb2.PHASE_OWNED,
            unborn=partition in self.splits.unborn,
        )

    async def wait_table(self, seen_index: int) -> int:
        """Wait until the table is newer than `seen_index`; return its index."""
        while self.table_index <= seen_index:
            self._changed.clear()
            await self._changed.wait()
        return self.table_index

    # --- internals ---

    def _assign(self, worker: WorkerStream, partitions: list[int]) -> None:
        self.table_index += 1
        for parent in sorted(self.splits.pending.intersection(partitions)):
            partitions += self._divide(parent)
        for partition in partitions:
            self._epochs[partition] += 1
            worker.held[partition] = self._epochs[partition]
            worker.started.pop(partition, None)
            worker.revoking.discard(partition)
        assigns = [app_pb2.Assign(partition=one, epoch=self._epochs[one]) for one in partitions]
        for assign in assigns:
            add_lineage(assign, self.splits)
            self._memories.hand_to(worker, assign)
        worker.send(app_pb2.SidecarFrame(assign=assigns))
        self._changed.set()

    def _divide(self, parent: PartitionId) -> list[PartitionId]:
        children = self.splits.divide(parent, Epoch(self._epochs[parent] + 1))
        self._free.difference_update(children)
        for child in children:
            self._epochs[child] = self._epochs[parent]
        for message in self._parked.pop(parent, ()):
            message.partition = self.partition_of(message.key) if message.key else parent
            self._put_back(message)
        return children

    def _put_back(self, message: Routed) -> None:
        insort(self._parked.setdefault(message.partition, deque()), message, key=attrgetter("seq"))

    def _take_results(self, worker: WorkerStream, results: app_pb2.Results) -> None:
        errors = {error.position: error.detail for error in results.errors}
        payloads = results.payload or (b"",) * len(results.id)
        for at, (message_id, payload) in enumerate(zip(results.id, payloads, strict=True)):
            message = worker.answered(message_id)
            if message is None:
                continue
            detail = errors.get(at)
            given_back = detail is not None and detail.reason == errors_pb2.REASON_STALE_EPOCH
            if given_back and message.partition in worker.revoking:
                if message.deadline < float("inf"):  # infinity marks an already answered message
                    self._put_back(message)
            else:
                self._settle(message, payload, detail)
        for partition in list(self._parked):  # any held message may have awaited the freed credits
            self._unpark(partition)

    def _deliverable(self, partition: int) -> bool:
        worker = self._worker
        return (
            worker is not None
            and not self._held
            and partition in worker.started
            and partition not in worker.revoking
            and worker.has_credit(partition)
        )

    def _unpark(self, partition: int) -> None:
        parked = self._parked.get(partition)
        while parked and self._deliverable(partition):
            assert self._worker is not None
            self._worker.deliver(parked.popleft())
        if parked is not None and not parked:
            del self._parked[partition]

    def _all_started(self) -> bool:
        worker = self._worker
        return worker is not None and len(worker.started) >= self.partitions - len(self._free)

    def _fail(self, message: Routed, reason: Reason, executed: Executed, text: str) -> None:
        self._settle(message, b"", error_detail(reason, executed, text))

    def _settle(
        self, message: Routed, payload: bytes, detail: errors_pb2.ErrorDetail | None
    ) -> None:
        if message.sink in self._in_flight:
            self._in_flight[message.sink] -= 1
        message.sink.settle(message.sender_id, message.epoch, payload, detail)

    async def _sweep_for_ever(self) -> None:
        while True:
            await asyncio.sleep(SWEEP_EVERY_S)
            self._sweep(asyncio.get_running_loop().time())
            self.store.sweep()

    def _sweep(self, now: float) -> None:
        """Fail the messages whose deadline has passed."""
        reason = Reason.DEADLINE_EXCEEDED
        for parked in self._parked.values():
            for message in [one for one in parked if one.deadline <= now or one.cancelled]:
                parked.remove(message)
                self._fail(message, reason, Executed.NO, "parked too long")
        if self._worker is not None:
            for message in self._worker.outstanding.values():
                if message.deadline <= now:
                    self._fail(message, reason, Executed.UNKNOWN, "no answer in time")
                    message.deadline = float("inf")


def resume_at(sidecar: FakeSidecar, partition: int, epoch: int) -> None:
    """Let a partition that has never been assigned begin at an epoch that a database has stored."""
    epochs = sidecar._epochs  # noqa: SLF001 - this module's own class
    epochs[partition] = epochs[partition] or max(0, epoch - 1)
