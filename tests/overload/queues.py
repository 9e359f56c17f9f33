"""The product's queues behind one interface, in virtual time.

Each class takes calls with `send`, runs `slots` of them at once, and reports their outcomes. Its
limits are small, so that a hundred calls make a backlog. Only the handlers are models.
"""

import asyncio
import itertools
import logging
import random
import time
from contextlib import ExitStack, asynccontextmanager
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import patch

import parti
from parti import _values
from parti._runtime.waiting import Expiry, give_up_ms
from parti._serving import intake, lanes, shedding
from parti._serving.assignment_state import SERVING, Assignment
from parti._serving.intake import Intake
from parti._serving.lineage import Lineage
from parti._serving.outbox import Outbox
from parti._serving.threads.handler_threads import HandlerThreads
from parti._serving.threads.thread_jobs import ThreadJobs
from parti_gateway.context import Context
from parti_gateway.control import Settings
from parti_gateway.owner.server_limit import ServerLimit
from parti_shard.errors import Executed, Failure, Reason
from parti_shard.ids import BY_KEY
from parti_shard.limits import RouterLimits
from parti_shard.member.router import Router
from parti_shard.messages.batches import (
    ForwardBatch,
    SendBatch,
    WorkerInput,
    WorkerOutput,
    WorkerResults,
)
from parti_shard.state_machine.splits import Splits
from parti_sidecar.config.settings import SidecarConfig, WorkerOrder
from parti_sidecar.http_worker.answers import Answer, Verdict
from parti_sidecar.http_worker.schedule import Schedule
from parti_sidecar.rpc.frame_codec import forward_results, result_batch
from tests.overload.judge import ANSWERED, REFUSED, UNKNOWN
from tests.overload.workloads import KEYS, PLAIN_S, Playing
from tests.parti_operator.virtual_time import now_ms, run_virtual
from tests.parti_shard.router_fakes import FakeTable

FOR_EVER_MS = 1 << 50
TICK_S = 0.05
_SHED = Failure(Reason.DEADLINE_EXCEEDED, Executed.NO, "overloaded")


def play(kind, callers):
    """Run callers against a new queue of this kind, and return all their calls."""
    run_with(kind, lambda queue: Playing(queue).play(callers))
    return [call for caller in callers for call in caller.calls]


def run_with(kind, scenario):
    """Await `scenario` with a new queue of this kind, and return its result."""

    async def main():
        loop = asyncio.get_running_loop()
        clocks = (
            (_values, "lease_clock_ns", lambda: round(loop.time() * 1000) * 1_000_000),
            (lanes, "lease_clock_ns", lambda: now_ms() * 1_000_000),
            (intake, "lease_clock_ns", lambda: now_ms() * 1_000_000),
            (shedding, "perf_counter", loop.time),
            (time, "monotonic", loop.time),
            (random, "random", random.Random(0).random),  # the jitter of repeats
        )
        with ExitStack() as patches:
            for change in (*clocks, *kind.patches()):
                patches.enter_context(patch.object(*change))
            async with (queue := kind()).serving():
                return await scenario(queue)

    with (
        patch.object(logging.getLogger("parti.worker"), "disabled", new=True),
        patch.object(asyncio.events, "TimerHandle", _OrderedTimer),
    ):
        return run_virtual(main())


class _OrderedTimer(asyncio.TimerHandle):
    """Timers of the same moment run in the order of their creation.

    In asyncio, that order depends on the other timers. Timeouts alone would then reorder the
    handlers' ends, and a protected run could not be compared with its plain run.
    """

    _numbers = itertools.count()

    def __init__(self, *args):
        super().__init__(*args)
        self.order = self.when(), next(self._numbers)

    def __lt__(self, other):
        return self.order < other.order


class Queue:
    slots = 1
    in_order_up_to = PLAIN_S  # calls of one key that are open at once
    kill = None

    def __init__(self):
        self.loop = asyncio.get_running_loop()
        self.calls, self.ends, self._starts = [None], [None], itertools.count(1)

    @classmethod
    def patches(cls):
        return ()

    @asynccontextmanager
    async def serving(self):
        yield

    def send(self, call, end):
        self.calls.append(call)
        self.ends.append(end)
        self.arrive(len(self.calls) - 1, call.key.encode(), round(call.timeout_s * 1000))

    def start(self, number):
        """Record that a call's handler starts, and return the seconds that it takes."""
        call = self.calls[number]
        call.ran = next(self._starts)
        return call.work_s

    async def handle(self, number):
        if work_s := self.start(number):
            await asyncio.sleep(work_s)

    def tick_with(self, function):
        function()
        self.loop.call_later(TICK_S, self.tick_with, function)


# -- the Python worker


class Lanes:
    """The SDK's intake and runners for partition 0. `answered` gets an id and its outcome."""

    def __init__(self, handler, concurrency, answered, threads=None):
        self._answered = answered
        self._outbox = Outbox(partial(asyncio.get_running_loop().call_soon, self._flush))
        self.runners = lanes.Runners(handler, HandlerThreads(threads), _values.WorkerCounts())
        self.runners.prolong(FOR_EVER_MS)
        held = Assignment(Lineage(0, (1,)), 1, self._outbox)
        held.enter(SERVING)
        self._intake = Intake({0: held}, self._outbox, self.runners, concurrency, 1 << 20)

    def deliver(self, ids, keys, payloads, timeouts_ms):
        self._intake.deliver((ids, [], [1] * len(ids), keys, payloads, timeouts_ms, [], []), None)

    def _flush(self):
        while (frame := self._outbox.take()) is not None:
            failed = {
                error.position: REFUSED if error.detail.executed == Executed.NO else UNKNOWN
                for error in frame.results.errors
            }
            for position, message_id in enumerate(frame.results.id):
                self._answered(message_id, failed.get(position, ANSWERED))


class Lane(Queue):
    concurrency = "partition"

    def __init__(self):
        super().__init__()
        self.lanes = Lanes(self._handle, self.concurrency, self._answered)

    async def _handle(self, message):
        await self.handle(message.id)

    def _answered(self, number, outcome):
        self.ends[number](outcome)

    def arrive(self, number, key, timeout_ms):
        self.lanes.deliver([number], [key], [], [timeout_ms])


class EventLoop(Lane):
    """Handlers compute, so their lanes wait for the loop. Callers keep time meanwhile."""

    concurrency = "free"

    async def _handle(self, message):
        self.loop._jumping.now_s += self.start(message.id)


class Threads(Queue):
    slots = 2

    def __init__(self):
        super().__init__()
        self._jobs, self._idle = ThreadJobs(self.slots), list(range(self.slots))
        self._expiry = Expiry(self._jobs.expire)

    def arrive(self, number, key, timeout_ms):
        message = parti.Message(0, 1, key, b"", {}, now_ms() + timeout_ms, number)
        message._timeout_ms = timeout_ms
        future = SimpleNamespace(set_running_or_notify_cancel=lambda: True)
        refuse = partial(self.ends[number], REFUSED)
        self._jobs.add(SimpleNamespace(message=message, future=future, fail=lambda _: refuse()))
        self._expiry.expect(give_up_ms(message))
        if self._idle:
            self._serve(self._idle.pop())

    def _serve(self, thread, done=0):
        if done:
            self.ends[done](ANSWERED)
        self._jobs.end(thread, now_ms())
        if (job := self._jobs.start(thread, now_ms())) is None:
            self._idle.append(thread)
        else:
            self.loop.call_later(self.start(job.message.id), self._serve, thread, job.message.id)


# -- the sidecar


class Origin(Queue):
    """Two routers, and a worker that starts all that it gets. The origin's window is the limit."""

    slots, window, credits = 4, 4, 1_024

    def __init__(self):
        super().__init__()
        self._table, limits = FakeTable(1), self.limits()
        self._table.grant(0, 2)
        self._origin, self._owner = (Router(me, self._table, limits) for me in (1, 2))
        for me, router in ((1, self._origin), (2, self._owner)):
            router.set_lease(self._table.members[me].session, FOR_EVER_MS, now_ms())
        self._origin.open_client(7)
        self._owner.open_inbound(1, 1)
        self._origin.peer_up(2, now_ms())
        self._worker, self._is_due = 0, False
        self._attach()
        self.tick_with(self._tick)

    def limits(self):
        return RouterLimits(partition_window=self.window, suspect_ms=0)  # no partition is young

    def _attach(self, **order):
        self._worker += 1
        self._owner.attach_worker(self._worker, "app", 1_024, self.credits, now_ms(), **order)

    def kill(self):
        self._owner.detach_worker(self._worker, now_ms())
        self._attach()

    def arrive(self, number, key, timeout_ms):
        self.enter(number, key, b"%d" % number, timeout_ms)

    def enter(self, number, key, payload, timeout_ms):
        batch = SendBatch([number], [BY_KEY], [key], [payload], [timeout_ms])
        self._origin.client_frame(7, batch, now_ms())
        self._step_soon()

    def deliver(self, batch):
        for item_id, payload in zip(batch.ids, batch.payloads, strict=True):
            reply = bytes(self.calls[int(payload)].reply_bytes)
            answer = partial(self.answer, item_id, reply, ran=True, worker=self._worker)
            self.loop.call_later(self.start(int(payload)), answer)

    def answer(self, item_id, reply=b"", *, ran, worker=1):
        if worker == self._worker:
            results = WorkerResults([item_id], [reply], {} if ran else {0: _SHED})
            self._owner.worker_input(worker, WorkerInput(results=results), now_ms())
            self._step_soon()

    def _tick(self):
        if released := self._owner.take_released():
            self._table.grant(0, 2)
        for router in (self._origin, self._owner):
            if released:
                router.table_changed([0], now_ms())
            router.tick(now_ms())
        self._step()

    def _step_soon(self):
        if not self._is_due:
            self._is_due = True
            self.loop.call_soon(self._step)

    def _step(self):
        origin, owner, at_ms, self._is_due = self._origin, self._owner, now_ms(), False
        while origin.take_dirty() | owner.take_dirty():
            while batch := owner.take_inbound(1):
                origin.peer_results(2, result_batch(forward_results(batch)), at_ms)
            while batch := origin.take_peer(2, at_ms):
                owner.inbound_frame(1, batch, at_ms)
            while out := owner.take_worker(self._worker, at_ms):
                if out.assign:
                    owner.worker_input(self._worker, WorkerInput(list(out.assign)), at_ms)
                if out.deliver is not None:
                    self.deliver(out.deliver)
            self.read()

    def read(self):
        while batch := self._origin.take_client(7):
            self.received(batch)

    def received(self, batch):
        for position, number in enumerate(batch.ids):
            self.ends[number](*_outcome(batch.failures.get(position)))


class SlowReader(Origin):
    """The room for replies is the limit, because the client reads only one frame in each tick."""

    def limits(self):
        return RouterLimits(answers_bytes_max=1 << 19, answers_unread_bytes_max=1 << 20)

    def read(self): ...

    def _tick(self):
        if batch := self._origin.take_client(7):
            self.received(batch)
        super()._tick()


class Owner(Origin):
    """The worker's credits are the limit."""

    window, credits = 1_024, 4


class WholePath(Origin):
    """A backlog that spans the origin, the owner and a lane of the Python worker."""

    slots, window, credits, kill = 1, 6, 3, None

    def __init__(self):
        self._lanes = Lanes(
            self._handle,
            "partition",
            lambda item, outcome: self.answer(item, ran=outcome == ANSWERED),
        )
        super().__init__()

    async def _handle(self, message):
        await self.handle(int(message.payload))

    def deliver(self, batch):
        self._lanes.deliver(batch.ids, batch.keys, batch.payloads, batch.timeouts_ms)


class HttpWorker(Queue):
    """The places of an HTTP worker, for which partitions wait."""

    slots, order = 2, WorkerOrder.NONE

    def __init__(self):
        super().__init__()
        given = {"worker_concurrency": self.slots, "worker_order": self.order}
        config = SidecarConfig(data_dir=Path(), worker_url="http://127.0.0.1:1", **given)
        self._schedule, self._splits = Schedule(config), Splits(KEYS)
        owned = [(partition, 1) for partition in range(KEYS)]
        self._follow(WorkerOutput(assign=owned, lease_until_ms=FOR_EVER_MS))
        self.tick_with(self._tick)

    def arrive(self, number, key, timeout_ms):
        batch = ForwardBatch([number], [self.partition_of(key)], [1], [key], [b""], [timeout_ms])
        self._follow(WorkerOutput(deliver=batch))

    def partition_of(self, key):
        return int(key)

    def _follow(self, output):
        self._schedule.follow(output, self._splits, now_ms())
        self._step()

    def _tick(self):
        self._schedule.tick(now_ms())
        self._step()

    def _step(self, answered=None):
        schedule, at_ms = self._schedule, now_ms()
        if answered is not None:
            schedule.ended(answered, Answer(Verdict.OK, 200, b""), at_ms)
        schedule.advance(at_ms)
        while (request := schedule.next_request(at_ms)) is not None:
            self.loop.call_later(self.start(request[0].message_id), self._step, request[0])
        results = schedule.take_input().results
        for position, number in enumerate(results.ids):
            self.ends[number](*_outcome(results.failures.get(position)))


class WideHttpWorker(HttpWorker):
    slots = 16


class HttpLane(HttpWorker):
    """The lane of an HTTP worker's partition."""

    slots, order = 1, WorkerOrder.PARTITION

    def partition_of(self, _key):
        return 0


class Gateway(Queue):
    """A request keeps its place until the server has answered it."""

    slots, wait_s, has_timeout = 2, PLAIN_S, True

    def __init__(self):
        super().__init__()
        settings = Settings(routes="[]", requests_max=self.slots, wait_ms=self.wait_s * 1000)
        self._limit = ServerLimit(Context(settings, now_ms, lambda _notice: None), self._start)
        self.tick_with(lambda: self._limit.tick(now_ms()))

    def arrive(self, number, key, timeout_ms):
        end = _End()
        end.number, end.key = number, key
        if self.has_timeout:
            end.expires_ms = now_ms() + timeout_ms
        else:
            self.loop.call_later(timeout_ms / 1000, self._close, end, UNKNOWN)
        end.refuse = lambda _final: self._close(end, REFUSED)
        self._limit.admit(end)
        return end

    def _start(self, end):
        end.started_ms = now_ms()
        self.loop.call_later(self.start(end.number), self._close, end, ANSWERED)

    def _close(self, end, outcome):
        self.ends[end.number](outcome)
        end.is_abandoned = outcome == UNKNOWN
        self._limit.release(end)


class WideGateway(Gateway):
    slots = 16


class UntimedGateway(Gateway):
    """The route has no timeout. A client hangs up after its own, which frees its place."""

    slots, wait_s, has_timeout, in_order_up_to = 4, 10, False, 0


class GrpcGateway(Gateway):
    """Clients round up the timeout that they send, and cancel their calls after the exact one."""

    slots = 4

    def arrive(self, number, key, timeout_ms):
        end = super().arrive(number, key, timeout_ms + timeout_ms // 100)
        self.loop.call_later(timeout_ms / 1000, self._close, end, UNKNOWN)


class _End:
    started_ms, expires_ms, is_abandoned = 0, 0, False


def _outcome(failure):
    if failure is None:
        return ANSWERED, ""
    return REFUSED if failure.executed is Executed.NO else UNKNOWN, failure.reason.name


QUEUES = (Lane, EventLoop, Threads, Origin, Owner, WholePath, HttpWorker, HttpLane, Gateway)
