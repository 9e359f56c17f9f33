"""Threads of the operating system, and waiting for what they do, wherever the SDK is embedded.

gevent turns the threads of the standard library into greenlets, which share one thread. An event
loop would stop all others there, and so would gRPC, which waits in a thread of its own. So both get
threads by what gevent has put aside, and whoever waits for them lets the other greenlets run. Locks
that gevent has changed are never shared with such a thread: a greenlet may miss that one is free.
"""

from __future__ import annotations

import _queue
import asyncio
import contextlib
import importlib
import inspect
import os
import sys
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from typing import Any
from weakref import WeakSet

from grpc._cython import cygrpc

TURN_S_MAX = 0.1  # the loop may be blocked, even by waiting for the thread that asks

_known_jobs: WeakSet[Future[Any]] = WeakSet()
_locks: dict[str, Any] = {}  # made when they are needed: gevent may come later than this module


def gevent_at_all() -> Any | None:
    """Return gevent's module `monkey` if it has changed anything; programs may spare threads."""
    monkey: Any = sys.modules.get("gevent.monkey")
    return monkey if monkey is not None and monkey.is_anything_patched() else None


def gevent_monkey() -> Any | None:
    """Return gevent's module of that name if it has changed the threads of this process.

    Raises RuntimeError where threads are what nothing here can work with.
    """
    eventlet: Any = sys.modules.get("eventlet.patcher")
    if eventlet is not None and eventlet.is_monkey_patched("thread"):
        raise RuntimeError(
            "eventlet has replaced the threads that parti needs: patch with thread=False, "
            "or use gevent or ordinary threads"
        )
    monkey = gevent_at_all()
    return monkey if monkey is not None and monkey.is_module_patched("threading") else None


class NativeThread:
    """A thread of the operating system where `threading.Thread` is a greenlet."""

    def __init__(
        self, target: Callable[[], object], *, name: str = "", daemon: bool = True
    ) -> None:
        monkey = gevent_monkey()
        assert monkey is not None
        self._start: Any = monkey.get_original("_thread", "start_new_thread")
        self._running: Any = monkey.get_original("_thread", "allocate_lock")()
        self._target = target
        self._pid = os.getpid()
        self.name = name
        self.daemon = daemon

    def start(self) -> None:
        """Begin."""
        self._running.acquire()
        self._start(self._run, ())

    def is_alive(self) -> bool:
        """Whether it runs, in this process."""
        return bool(self._running.locked()) and os.getpid() == self._pid

    def join(self, timeout: float | None = None) -> None:
        """Wait for its end, which must be near: nothing else runs meanwhile."""
        if self._running.acquire(timeout=-1 if timeout is None else timeout):
            self._running.release()

    def _run(self) -> None:
        try:
            self._target()
        finally:
            self._running.release()


def start_thread(target: Callable[[], object], name: str) -> threading.Thread | NativeThread:
    """Run a function in a thread that does not keep the process from ending."""
    kind = threading.Thread if gevent_monkey() is None else NativeThread
    thread = kind(target=target, name=name, daemon=True)
    thread.start()
    return thread


def thread_pool(threads_max: int, name: str) -> ThreadPoolExecutor:
    """Make a pool whose threads can wait for work also where gevent has spared only threads."""
    pool = ThreadPoolExecutor(threads_max, name)
    if gevent_at_all() is not None and gevent_monkey() is None:
        # On gevent's queue each of them would die after its first job.
        pool._work_queue = _queue.SimpleQueue()  # noqa: SLF001 - no argument sets it
    return pool


def running_job(loop: asyncio.AbstractEventLoop) -> Future[Any] | None:
    """Return the future of what this thread of a pool runs, once the loop has come to await it."""
    frame = inspect.currentframe()
    while frame is not None and frame.f_code.co_qualname != "_WorkItem.run":
        frame = frame.f_back
    job = None if frame is None else getattr(frame.f_locals.get("self"), "future", None)
    if not isinstance(job, Future):
        return None
    if job not in _known_jobs:  # a job may begin before the step that made it has ended
        _known_jobs.add(job)
        turned = threading.Event()
        with contextlib.suppress(RuntimeError):  # the loop is closed
            loop.call_soon_threadsafe(turned.set)
            turned.wait(TURN_S_MAX)
    return job


class Alarm:
    """Rings once, in any thread, for the one who has made it and waits."""

    def __init__(self) -> None:
        self._silent = threading.Lock()
        self._silent.acquire()

    def ring(self) -> None:
        """End the waiting."""
        self._silent.release()

    def wait(self) -> None:
        """Wait for the ring; handlers of signals may end it."""
        self._silent.acquire()


class GreenAlarm:
    """The same for a greenlet: the others of its thread run on."""

    def __init__(self) -> None:
        hub = importlib.import_module("gevent").get_hub()
        self._rung = importlib.import_module("gevent.event").Event()
        self._watcher = hub.loop.async_()
        self._watcher.start(self._rung.set)

    def ring(self) -> None:
        """End the waiting."""
        self._watcher.send()

    def wait(self) -> None:
        """Wait for the ring; whoever kills the greenlet ends it."""
        try:
            self._rung.wait()
        finally:
            self._watcher.stop()
            self._watcher.close()


def make_alarm() -> Alarm | GreenAlarm:
    """Make the alarm that fits the caller."""
    if gevent_monkey() is not None:
        return GreenAlarm()
    if gevent_at_all() is None:
        return Alarm()
    gevent = importlib.import_module("gevent")
    # The hub, in which a destructor may run, has nobody to switch to.
    return Alarm() if gevent.getcurrent() is gevent.get_hub() else GreenAlarm()


class _ThreadingForGrpc:
    """What gRPC takes for the module `threading` while it makes its own thread."""

    Thread = NativeThread

    def __getattr__(self, name: str) -> Any:
        return getattr(threading, name)


@contextlib.contextmanager
def native_threads_for_grpc() -> Iterator[None]:
    """Have gRPC start what it starts inside as threads of the operating system.

    One thread at a time: gRPC holds a lock meanwhile that gevent may have changed.
    """
    monkey = gevent_monkey()
    if monkey is None:
        yield
        return
    with _locks.setdefault("opening", monkey.get_original("_thread", "allocate_lock")()):
        cygrpc.threading = _ThreadingForGrpc()
        try:
            yield
        finally:
            cygrpc.threading = threading
