"""Lanes and the runners that serve them: how messages become calls of the handler.

A lane is a queue whose messages run one after the other: of a partition, of a key, or of a
single message, by the worker's concurrency. A runner is a task that takes ready lanes and awaits
the handler directly, message by message. Before it begins a lane it makes sure that another
runner is woken for the remaining ones. So handlers that do not suspend are all served by one
task within one turn of the loop, and one that does suspends nobody but its own lane.

There are never more busy runners than messages the worker granted credits for, and records
that feeds have offered. Those have negative ids, and their outcome goes to the feed.

While the lease is over nothing starts: lanes wait, without a runner, for the next lease or for the
end of their epoch. Refusing what was delivered would break the order of messages, because what
comes behind may be on its way already, with a new lease.
"""

from __future__ import annotations

import asyncio
import itertools
import logging
import time
from collections import deque
from collections.abc import Callable, Coroutine
from concurrent.futures import Executor
from contextvars import copy_context
from typing import Any, Final

from parti import _limits as limits
from parti._context.call_chain import CALLER, Callers
from parti._context.tracing import join_trace
from parti._errors import Executed, Reason
from parti._serving.assignment_state import SERVING, Assignment, Lane
from parti._serving.handler import (
    GiveBack,
    Handler,
    NotStartedError,
    async_handler,
    in_context,
    payload_of,
)
from parti._values import Message, WorkerCounts, boottime_ms
from parti_common.clocks import lease_clock_ns

logger = logging.getLogger("parti.worker")

RUNNERS_IDLE_MAX: Final = 64

# Hears of an offered message and what its handler raised. NotStartedError: its epoch ended first.
OnOutcome = Callable[[Any, BaseException | None], None]


class Crash:
    """The first bug that ended a task of the attachment; it ends the worker."""

    def __init__(self) -> None:
        self._error: asyncio.Future[None] = asyncio.get_running_loop().create_future()

    @property
    def awaited(self) -> bool:
        """Whether the attachment goes on; a loop that ends cancels `wait` with all other tasks."""
        return not self._error.done()

    def watch(self, task: asyncio.Task[None]) -> None:
        """Look at a task that has ended."""
        error = None if task.cancelled() else task.exception()
        if error is not None and not self._error.done():
            self._error.set_exception(error)

    async def wait(self) -> None:
        """Raise the bug, when there is one."""
        await self._error


class Runners:
    """The tasks that run lanes of one attachment, as many as handlers are suspended."""

    def __init__(self, handler: Handler, threads: Executor, counts: WorkerCounts) -> None:
        self._lease_until_ms = 0  # fails closed: nothing starts before a lease has come
        self.prolonged = asyncio.Event()  # wakes those who wait, with every lease
        self.crash = Crash()
        self.payload_bytes_max = limits.GRPC_MESSAGE_BYTES_MAX // 2  # until a sidecar says it
        self.ending: set[tuple[int, int]] = set()  # partitions and epochs: nothing more starts
        self._handler = async_handler(handler, threads, self._may_start)
        self.offer_ids = itertools.count(-1, -1)
        self.offered: dict[int, OnOutcome] = {}  # by the id of the message
        self.callers = Callers()
        self._context = copy_context()  # every message begins with these variables
        self._context.run(CALLER.set, self.callers.chain)
        self._counts = counts
        self._loop = asyncio.get_running_loop()
        self._ready: deque[Lane] = deque()
        self._unleased: list[Lane] = []  # scheduled, waiting for a lease
        self._paused: dict[Lane, asyncio.TimerHandle] = {}  # scheduled, after a GiveBack
        self._idle: list[asyncio.Future[None]] = []
        self._tasks: set[asyncio.Task[None]] = set()
        self._waking = False  # a runner is about to look at the ready lanes
        self._log_after_ms = 0
        self._slice_until_ms = 0  # of the running turn of the loop; 0: it has just begun
        self._closed = False

    @property
    def lease_until_ms(self) -> int:
        return self._lease_until_ms

    def schedule(self, lane: Lane) -> None:
        """Put a lane with messages in line; call `wake` afterwards."""
        lane.scheduled = True
        self._ready.append(lane)

    def wake(self) -> None:
        """Make sure that a runner looks at the ready lanes."""
        if self._waking or not self._ready:
            return
        self._waking = True
        while self._idle:
            idle = self._idle.pop()
            if not idle.done():
                idle.set_result(None)
                return
        task = self._loop.create_task(self._run(), name="parti-worker-runner")
        self._tasks.add(task)
        task.add_done_callback(self._ended)

    def prolong(self, lease_until_ms: int) -> None:
        """Take over a new lease, whether or not it is over already."""
        self._lease_until_ms = lease_until_ms
        self.prolonged.set()
        self.prolonged.clear()
        self.look_again()

    def look_again(self) -> None:
        """Let the lanes that wait for a lease see what has changed."""
        self._ready.extend(self._unleased)
        self._unleased.clear()
        self.wake()

    def end_pauses(self, assignment: Assignment) -> None:
        """Let what was given back go on to the next owner now."""
        for lane in assignment.lanes.values():
            if lane in self._paused:
                self._resume(lane)

    def close(self) -> None:
        """End the runners that are idle; the others end with their cancelled lanes."""
        self._closed = True
        for idle in self._idle:
            idle.cancel()
        self._idle.clear()

    async def _run(self) -> None:
        runner = asyncio.current_task()  # a slow question, so it is asked once
        assert runner is not None
        running = self.callers.running
        while True:
            self._waking = False
            self._slice_until_ms = 0
            while self._ready:
                lane = self._ready.popleft()
                if self._ready:
                    self.wake()
                lane.runner = runner
                running[runner] = lane
                await self._run_lane(lane)
            if self._closed or len(self._idle) >= RUNNERS_IDLE_MAX:
                return
            idle = self._loop.create_future()
            self._idle.append(idle)
            await idle

    async def _run_lane(self, lane: Lane) -> None:  # noqa: C901, PLR0912 - calls cost every message
        """Run the messages of a lane until there are none, or no lease."""
        queue, assignment = lane.queue, lane.assignment
        handler, runner = self._handler, lane.runner
        assert runner is not None
        while queue:
            now_ms = lease_clock_ns() // 1_000_000
            if now_ms > self._slice_until_ms:
                now_ms = await self._begin_slice(lane)
            if now_ms >= self._lease_until_ms and not assignment.ending:
                lane.runner = None
                self._unleased.append(lane)
                return
            if runner.cancelling():  # before Python 3.13 a handler's failed TaskGroup leaves this
                forget_cancellation(lane)
            message = queue.popleft()
            if self.offered and message.id < 0:
                await self._run_offered(lane, message)
                continue
            deadline_ms = message.deadline_ms
            if assignment.state is not SERVING or (deadline_ms and now_ms >= deadline_ms):
                self._refuse(assignment, message)
                continue
            try:
                lane.message = message
                context = self._context.copy()
                if message.headers:
                    context.run(join_trace, message.headers)
                result = await in_context(context, handler(message))
            except NotStartedError:
                queue.appendleft(message)
                continue
            except GiveBack as request:
                if self._pause(lane, message, request):
                    return
            except Exception as error:  # noqa: BLE001 - whatever the application raises
                self._failed(assignment, message, error)
            except asyncio.CancelledError as error:
                self._interrupted(lane, message, error)
            else:
                self._finish(assignment, message, result)
            assignment.open_count -= 1
            if assignment.state is not SERVING:
                assignment.check_idle()
        _leave(lane)

    async def _run_offered(self, lane: Lane, message: Message) -> None:
        assignment = lane.assignment
        outcome: BaseException | None = None
        try:
            if assignment.ending:
                outcome = NotStartedError()
            else:
                lane.message = message
                context = self._context.copy()
                if message.headers:
                    context.run(join_trace, message.headers)
                work: Coroutine[Any, Any, object] = self._handler(message)
                await in_context(context, work)
        except NotStartedError:
            lane.queue.appendleft(message)
            return
        except GiveBack as request:
            self._counts.given_back += 1
            outcome = request
        except (Exception, asyncio.CancelledError) as error:
            outcome = error
            if assignment.cut:
                forget_cancellation(lane)
            elif _is_cancelled(lane, error) and not self.crash.awaited:
                raise
            else:
                forget_cancellation(lane)  # the handler may have cancelled its own task
                self._count_failure(message, error)
        self.offered.pop(message.id)(message, outcome)
        assignment.open_count -= 1
        assignment.check_idle()

    def _pause(self, lane: Lane, message: Message, request: GiveBack) -> bool:
        """Keep a message that was given back first in its lane; False: it was refused instead."""
        self._counts.given_back += 1
        assignment = lane.assignment
        if assignment.ending or request.after >= message.remaining:
            reason = Reason.STALE_EPOCH if assignment.ending else Reason.DEADLINE_EXCEEDED
            assignment.outbox.fail(message.id, reason, Executed.NO, text_of(request))
            return False
        lane.queue.appendleft(message)
        lane.runner = None
        self._paused[lane] = self._loop.call_later(request.after, self._resume, lane)
        return True

    def _resume(self, lane: Lane) -> None:
        self._paused.pop(lane).cancel()
        self._ready.append(lane)
        self.wake()

    def _may_start(self, message: Message) -> bool:
        """Whether its partition is ours and somebody waits for its reply; asked in any thread."""
        if (message.partition, message.epoch) in self.ending:
            return False
        now_ms = boottime_ms()
        return now_ms < self._lease_until_ms and not 0 < message.deadline_ms <= now_ms

    async def _begin_slice(self, lane: Lane) -> int:
        """Between two slices of one turn let results, leases and other lanes through.

        Returns the time after that: the lease may have lapsed meanwhile.
        """
        try:
            if self._slice_until_ms:
                await asyncio.sleep(0)
        except asyncio.CancelledError:
            if not lane.assignment.cut:
                raise
            forget_cancellation(lane)
        now_ms = boottime_ms()
        self._slice_until_ms = now_ms + limits.WORKER_SLICE_MS
        return now_ms

    def _refuse(self, assignment: Assignment, message: Message) -> None:
        """Answer a message that may not start any more."""
        reason, text = Reason.DEADLINE_EXCEEDED, "its time was over before it could start"
        if assignment.ending:  # it runs at the next owner: a move waits only for what runs
            reason, text = Reason.STALE_EPOCH, "its epoch ended before it could start"
        assignment.outbox.fail(message.id, reason, Executed.NO, text)
        assignment.open_count -= 1
        assignment.check_idle()

    def _failed(self, assignment: Assignment, message: Message, error: BaseException) -> None:
        """Answer with what the handler raised."""
        self._count_failure(message, error)
        text = text_of(error)
        assignment.outbox.fail(message.id, Reason.HANDLER_FAILED, Executed.YES, text)

    def _count_failure(self, message: Message, error: BaseException) -> None:
        """Log it too, but not every time."""
        self._counts.handler_failures += 1
        now_ms = time.monotonic_ns() // 1_000_000
        if now_ms >= self._log_after_ms:
            self._log_after_ms = now_ms + limits.FAILURE_LOG_EVERY_MS
            logger.error(
                "handler failed for partition %d (failure %d of this worker)",
                message.partition,
                self._counts.handler_failures,
                exc_info=error,
            )

    def _interrupted(self, lane: Lane, message: Message, error: asyncio.CancelledError) -> None:
        """Tell our cancellation of a cut epoch from the loop's end and the handler's own doing."""
        assignment, cancelled = lane.assignment, _is_cancelled(lane, error)
        if cancelled and not assignment.cut and not self.crash.awaited:
            raise error
        forget_cancellation(lane)
        if cancelled and assignment.cut:
            text = "its epoch was cut off while it ran"
            assignment.outbox.fail(message.id, Reason.OWNER_LOST, Executed.UNKNOWN, text)
        else:
            self._failed(assignment, message, error)

    def _finish(self, assignment: Assignment, message: Message, result: object) -> None:
        """Answer with what the handler returned."""
        if type(result) is bytes and len(result) <= self.payload_bytes_max:
            assignment.outbox.succeed(message.id, result)
            return
        try:
            payload = payload_of(result)
        except (TypeError, UnicodeEncodeError) as error:  # half a character, as JSON may hold
            self._failed(assignment, message, error)
            return
        if len(payload) > self.payload_bytes_max:
            text = f"a reply of {len(payload)} bytes, the limit is {self.payload_bytes_max}"
            self._failed(assignment, message, ValueError(text))
        else:
            assignment.outbox.succeed(message.id, payload)

    def _ended(self, task: asyncio.Task[None]) -> None:
        self._tasks.discard(task)
        self.callers.running.pop(task, None)
        self.crash.watch(task)


def text_of(error: BaseException) -> str:
    """Return what an error of the application says, in characters that can be sent."""
    try:
        text = f"{type(error).__name__}: {error}"
    except Exception:  # noqa: BLE001 - its own text is the application's code, too
        text = type(error).__name__
    return text.encode(errors="backslashreplace").decode()


def _is_cancelled(lane: Lane, error: BaseException) -> bool:
    assert lane.runner is not None
    return isinstance(error, asyncio.CancelledError) and lane.runner.cancelling() > 0


def _leave(lane: Lane) -> None:
    """A lane without messages is forgotten."""
    if lane.assignment.cut:
        forget_cancellation(lane)
    lane.runner = None
    lane.scheduled = False
    lane.assignment.lanes.pop(lane.name, None)


def forget_cancellation(lane: Lane) -> None:
    """Make a runner usable again after its task was cancelled."""
    assert lane.runner is not None
    while lane.runner.cancelling():
        lane.runner.uncancel()
