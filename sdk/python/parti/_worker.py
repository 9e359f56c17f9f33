"""The worker: takes the messages of the partitions this pod owns and runs the handler."""

from __future__ import annotations

import asyncio
import logging
import os
import socket
import threading
from collections.abc import Callable, Sequence
from datetime import timedelta
from types import TracebackType
from typing import Any, Self, TypeVar

from parti import _limits as limits
from parti._arguments import as_text, check_function, seconds, seconds_or_none, whole
from parti._errors import NotExecuted, PartiError, Reason
from parti._items.each import Each, register
from parti._items.runs import ItemFunction
from parti._runtime.loop import run_with_best_loop, running_loop
from parti._runtime.signals import on_stop_signals
from parti._runtime.threads import thread_pool, threads_are_greenlets
from parti._serving import partition_tasks
from parti._serving.assignment_state import SERVING, Concurrency
from parti._serving.assignments import Ownership
from parti._serving.attachment import Attachment
from parti._serving.handler import Callback, Handler, async_callback
from parti._serving.lineage import Lineage, LineageCallback, async_on_assigned, takes_lineage
from parti._serving.loop_monitor import LoopWatch
from parti._transport import calls as transport
from parti._transport.connection import Sidecar
from parti._values import Message, WorkerCounts
from parti.feeds import Feed, Source
from parti.feeds._runner import Feeds
from parti_proto import app_pb2

logger = logging.getLogger("parti.worker")

ForItems = TypeVar("ForItems", bound=ItemFunction)


async def _no_handler(_message: Message) -> None:
    raise LookupError("this worker has no handler for messages")


class Worker:
    """Serves the partitions of this pod with one handler.

    `async with Worker(handler):` serves inside the block and hands everything over at its end;
    `await worker.run()` serves until `stop()`; `worker.run_forever()` is for scripts: it makes
    the loop and stops cleanly on SIGTERM and SIGINT.

    The handler gets a `Message` and returns the reply: bytes, str or nothing. What it raises
    reaches the sender as `HandlerFailed`, except `GiveBack`. Plain functions run in threads.

    Messages run one after the other per partition (default), per key, or all at once ("free"). A
    handler may send messages itself. One that awaits the reply of its own partition, or of a
    partition that waits for it, would wait for ever: `send` raises `NotExecuted` there at once.
    `on_assigned(partition, epoch)` runs before the first message of an epoch, `on_revoked` after
    its last; when `on_assigned` raises, the failure is counted and the partition is given back. It
    comes again under a new epoch, after 100 ms at first and after 10 s at last; after the third
    failure it goes to another pod, if the application of one can take it.
    Handlers of an epoch that was cut off, and all handlers when the sidecar is lost, are
    cancelled. Nothing starts after the lease, which the sidecar prolongs all the time.

    A worker attaches again whenever the sidecar comes back, but ends with `NotExecuted` when the
    sidecar refuses it for good, and with `WorkerReplaced` when another process has attached: a
    sidecar serves one worker, the newest.
    """

    def __init__(  # noqa: PLR0913 - settings, by keyword
        self,
        handler: Handler = _no_handler,
        address: str | None = None,
        *,
        sources: Sequence[Source | Feed] = (),
        concurrency: Concurrency = "partition",
        credits: int = 1_024,  # noqa: A002 - the protocol's word
        partition_credits: int | None = None,
        on_assigned: Callback | LineageCallback | None = None,
        on_revoked: Callback | None = None,
        name: str | None = None,
        drain_timeout: float | timedelta = 30.0,
        blocked_after: float | timedelta | None = 1.0,
    ) -> None:
        """Prepare a worker.

        Args:
            handler: `async def handle(message)` or a plain function; not needed for `each` alone.
            address: of the sidecar; default `$PARTI_ADDRESS`, then 127.0.0.1:5100.
            sources: streams of brokers whose records the handler gets too; see `parti.feeds`.
            concurrency: what runs one after the other: "partition", "key" or nothing ("free").
            credits: messages taken at once, over all partitions; at most 65,536.
            partition_credits: of them at most so many of one partition; never above `credits`;
                default 256, or `credits` if that is less.
            on_assigned: called before the first message of an epoch. If it has a parameter named
                `lineage`, it is also told which keys the partition holds; a split requires that.
            on_revoked: called after the last message of an epoch.
            name: shown to people; default host and process id.
            drain_timeout: seconds that `stop` waits for partitions to be handed over.
            blocked_after: seconds after which a call that blocks the event loop is logged, with
                its stack; None: never.
        """
        check_function(handler, "handler")
        for what, callback in (("on_assigned", on_assigned), ("on_revoked", on_revoked)):
            if callback is not None:
                check_function(callback, what)
        if concurrency not in ("partition", "key", "free"):
            raise ValueError(f"concurrency must be partition, key or free, not {concurrency!r}")
        credits = checked_credits(credits)  # noqa: A001 - as above
        if partition_credits is None:
            partition_credits = min(limits.PARTITION_CREDITS, credits)
        if not 1 <= whole(partition_credits, "number of partition_credits") <= credits:
            raise ValueError("partition_credits must be at least 1 and at most credits")
        self.address = transport.resolve_address(address)
        self.name = as_text(name or "", "name") or f"{socket.gethostname()}:{os.getpid()}"
        self.concurrency: Concurrency = concurrency
        self.credits = credits
        self.partition_credits = partition_credits
        self._drain_timeout = seconds_or_none(drain_timeout, "drain_timeout")
        self._watch = LoopWatch(seconds_or_none(blocked_after, "blocked_after"))
        self._handler = handler
        self._threads = thread_pool(limits.HANDLER_THREADS, "parti-handler")
        # Threads of their own: no partition's move waits for the messages of others.
        self._callback_threads = thread_pool(limits.CALLBACKS_MAX, "parti-callback")
        self._ownership = Ownership(
            on_assigned=async_on_assigned(on_assigned, self._callback_threads),
            on_revoked=async_callback(on_revoked, self._callback_threads),
        )
        if sources:
            feeds = Feeds(sources, concurrency, partition_credits)
            self._ownership.partition_tasks.append(feeds)
            self._ownership.check_key = feeds.check_key
        self._follows_splits = on_assigned is None or takes_lineage(on_assigned)
        self._attachment: Attachment | None = None
        self._changed = asyncio.Event()  # attached, or ended
        self._stopping = asyncio.Event()
        self._started = False
        self._running: asyncio.Task[None] | None = None

    @property
    def partitions(self) -> dict[int, int]:
        """The partitions that take messages here now, with their epochs."""
        if self._attachment is None:
            return {}
        owned = self._attachment.assignments.by_partition.values()
        return {one.partition: one.epoch for one in owned if one.state is SERVING}

    @property
    def partition_count(self) -> int:
        """How many partitions the cluster has; 0 until attached, known in every callback."""
        return self._ownership.partition_count

    def lineage(self, partition: int) -> Lineage:
        """Return which keys a partition holds here, in its handlers and callbacks.

        Raises KeyError for a partition that is not here.
        """
        assignment = self._ownership.unreleased[partition]
        while (older := assignment.predecessor) and older.partition == partition:
            if older.released:
                break
            assignment = older  # only the oldest epoch runs; the newer ones wait for it
        return assignment.lineage

    @property
    def cluster_id(self) -> str:
        """The cluster's id; empty until attached. Epochs of different clusters do not compare."""
        return self._ownership.cluster_id

    @property
    def counts(self) -> WorkerCounts:
        """What has happened so far."""
        return self._ownership.counts

    def each(self, items: str) -> Callable[[ForItems], ForItems]:
        """Decorate `async def run(item)`, which then runs for each item of a set that is here.

        It is cancelled when the item is removed or gets new data, when its partition leaves, and
        when the lease ends. If it raises, it is called again after a growing pause.
        """
        name = as_text(items, "name of the set")

        def decorate(function: ForItems) -> ForItems:
            if self._started:
                raise RuntimeError("give a worker its functions for items before it starts")
            register(self._ownership, name, function)
            return function

        return decorate

    async def __aenter__(self) -> Self:
        """Start serving; does not wait for the sidecar (`ready` does)."""
        self._start()
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        await self.stop()

    async def run(self) -> None:
        """Serve until `stop()`; raises if the sidecar refuses this worker for good."""
        running = self._start()
        stopping = asyncio.ensure_future(self._stopping.wait())
        try:
            await asyncio.wait({running, stopping}, return_when=asyncio.FIRST_COMPLETED)
        finally:
            stopping.cancel()
            await self.stop()

    def run_forever(self) -> None:
        """Serve until SIGTERM or SIGINT, in a loop of its own."""
        check_place()
        run_with_best_loop(self._run_until_signal())

    async def ready(self, timeout: float | timedelta = 30.0) -> None:  # noqa: ASYNC109 - a plain bound
        """Wait until attached to a sidecar; raises `NotExecuted` after `timeout` seconds.

        A worker that has not started yet may still do so: `run` may be a task that is new.
        """
        timeout = seconds(timeout)
        deadline = asyncio.get_running_loop().time() + timeout
        while self._attachment is None or not self._attachment.welcomed:
            ended = self._stopping.is_set() if self._running is None else self._running.done()
            if ended:
                if self._running is not None and not self._running.cancelled():
                    self._running.result()
                raise NotExecuted("the worker is not running", Reason.NOT_READY)
            self._changed.clear()
            try:
                async with asyncio.timeout_at(deadline):
                    await self._changed.wait()
            except TimeoutError:
                text = f"not attached to a sidecar within {timeout:.3g} s"
                raise NotExecuted(text, Reason.NOT_READY) from None

    async def stop(self) -> None:
        """Hand all partitions over, then detach; after `drain_timeout` what is left is cut off,
        and at once if this call is cancelled.

        Raises what ended the worker, if it was not this call. A worker that has not started yet
        will end at once: `run` may be a task that is new. In a handler or callback this only
        begins the stop, which has to wait for them.
        """
        self._stopping.set()
        running = self._running
        if running is None:
            self._changed.set()
            return
        if self._attachment is not None:
            self._attachment.close()
            if self._attachment.runners.callers.waiting() is not None:
                return
        try:
            await asyncio.wait({running}, timeout=self._drain_timeout)
            if not running.done():
                logger.warning("not everything was handed over within %.3g s", self._drain_timeout)
        finally:
            cut_off(running)
        await asyncio.wait({running})
        await self._ownership.wait_released(limits.CLOSE_MS_MAX / 1000)
        self._running = None
        for threads in (self._threads, self._callback_threads):
            threads.shutdown(wait=False, cancel_futures=True)
        if not running.cancelled():
            running.result()

    def _start(self) -> asyncio.Task[None]:
        if self._started:
            raise RuntimeError("a worker runs once")
        if self._handler is _no_handler and set(map(type, self._ownership.partition_tasks)) != {
            Each
        }:
            raise TypeError("a worker needs a handler, unless it only runs items (`each`)")
        check_threads()
        self._started = True
        self._running = asyncio.get_running_loop().create_task(self._serve(), name="parti-worker")
        self._running.add_done_callback(self._ended)
        return self._running

    def _ended(self, running: asyncio.Task[None]) -> None:
        self._changed.set()
        if not running.cancelled() and (error := running.exception()) is not None:
            logger.error("the worker has ended: %r", error)

    async def _serve(self) -> None:
        ownership = self._ownership
        async with partition_tasks.opened(ownership.partition_tasks, self.address, self._stopping):
            try:
                await self._stay_attached()
            finally:
                if ownership.partition_tasks:  # they wind up with what they have opened
                    await ownership.wait_released(limits.CLOSE_MS_MAX / 1000)

    async def _stay_attached(self) -> None:
        """Attach, again and again, until stopped or refused for good."""
        sidecar = Sidecar(self.address)
        backoff = transport.Backoff()
        self._watch.start()
        try:
            while not self._stopping.is_set():
                try:
                    await self._attach(sidecar, backoff)
                except PartiError as error:
                    if transport.lasting(error):
                        raise
                    await self._pause(error, backoff)
        finally:
            self._watch.stop()
            await sidecar.close()

    async def _attach(self, sidecar: Sidecar, backoff: transport.Backoff) -> None:
        attachment = Attachment(
            self._handler, self._threads, self._ownership, self._hello(), self.concurrency
        )
        self._attachment = attachment

        def welcomed() -> None:
            backoff.reset()
            self.counts.attaches += 1
            self._changed.set()
            if self._stopping.is_set():
                attachment.close()

        try:
            await attachment.serve(sidecar, welcomed)
        finally:
            self._attachment = None

    async def _pause(self, error: PartiError, backoff: transport.Backoff) -> None:
        pause_s = backoff.next_s()
        if backoff.failures == 1:
            logger.warning("detached from the sidecar: %s%s", error, self._watch.explain())
        stopping = asyncio.ensure_future(self._stopping.wait())
        await asyncio.wait({stopping}, timeout=pause_s)
        stopping.cancel()

    def _hello(self) -> Any:
        hello = transport.hello(self.name, self.credits, self.partition_credits)
        hello.follows_splits = self._follows_splits
        tasks = self._ownership.partition_tasks
        sets = [task.job.set_name for task in tasks if isinstance(task, Each)]
        hello.item_sets.CopyFrom(app_pb2.ItemSets(names=sets))
        return hello

    async def _run_until_signal(self) -> None:
        on_stop_signals(self._signalled)
        await self.run()

    def _signalled(self) -> None:
        """Begin to stop; the second time, at once."""
        if self._stopping.is_set() and self._running is not None:
            cut_off(self._running)
        self._stopping.set()


def checked_credits(given: object) -> int:
    """Refuse a number that cannot even be told to the sidecar."""
    number = whole(given, "number of credits")
    if number > limits.CREDITS_MAX:
        raise ValueError(f"a worker can have at most 65,536 credits, not {number}")
    return number


def check_place() -> None:
    """Raise RuntimeError where `run_forever` cannot work, and say what does."""
    if running_loop() is not None:  # as in every cell of a notebook
        raise RuntimeError(
            "an event loop runs here already: use `await worker.run()`, or `async with worker:`"
        )
    check_threads()
    if threading.current_thread() is not threading.main_thread():
        raise RuntimeError(
            "only the main thread is told of signals: use `asyncio.run(worker.run())` in others"
        )


def check_threads() -> None:
    """Raise RuntimeError where plain handlers would get no threads."""
    if threads_are_greenlets():
        raise RuntimeError(
            "gevent has replaced the threads that handlers need: run the worker in a process of "
            "its own, without gevent.monkey"
        )


def cut_off(running: asyncio.Task[None]) -> None:
    """Cancel it once: cancelled again while it cancels its handlers, it would leave them running.

    Both `run` and whoever calls `stop` beside it come here, at about the same time.
    """
    if not running.cancelling():
        running.cancel()
