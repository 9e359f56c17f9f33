"""Threads, events and loops for gevent. Import it only in a process that gevent has patched.

gevent turns the standard library's threads into greenlets, which share one native thread. An event
loop or gRPC's poller would block all of them, so both get native threads, and a greenlet that waits
for them yields to the others. `gevent_locks` lets those threads use patched locks.

Three private names of other libraries are replaced here. If one is missing, a RuntimeError names
it; carrying on would hang the process.
"""

import _queue
import _socket
import asyncio
import contextlib
import os
import selectors
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import gevent
import gevent.event
import greenlet
from gevent import monkey
from grpc._cython import cygrpc

from parti._runtime import gevent_locks

_native_lock: Any = monkey.get_original("_thread", "allocate_lock")
_start_native_thread: Any = monkey.get_original("_thread", "start_new_thread")
_patching_grpc = _native_lock()

# If a client's thread exits during a garbage collection, this search for leaks frees the thread's
# main greenlet while its hub still refers to it, and the process crashes.
greenlet.enable_optional_cleanup(False)


def _require(owner: object, name: str, library: str) -> None:
    """Raise RuntimeError if a name that is about to be replaced does not exist."""
    if not hasattr(owner, name):
        raise RuntimeError(
            f"parti cannot run under gevent here: {library} has no attribute {name!r}. "
            "Run without gevent.monkey, or upgrade parti"
        )


class NativeThread:
    """The part of `threading.Thread` that the SDK and gRPC use, on a native thread."""

    def __init__(
        self, target: Callable[[], object], *, name: str = "", daemon: bool = True
    ) -> None:
        self._running = _native_lock()
        self._target = target
        self._pid = os.getpid()
        self.name = name
        self.daemon = daemon

    def start(self) -> None:
        """Start the thread."""
        gevent_locks.install()
        self._running.acquire()
        _start_native_thread(self._run, ())

    def is_alive(self) -> bool:
        """Return whether the thread is running in this process; False after a fork."""
        return bool(self._running.locked()) and os.getpid() == self._pid

    def join(self, timeout: float | None = None) -> None:
        """Wait for the thread to finish. This blocks all greenlets, so it must be about to."""
        if self._running.acquire(timeout=-1 if timeout is None else timeout):
            self._running.release()

    def _run(self) -> None:
        try:
            gevent_locks.register_native_thread()
            self._target()
        finally:
            self._running.release()


class GreenletEvent:
    """A one-shot event that any thread sets. Other greenlets run while its creator waits."""

    def __init__(self) -> None:
        self._event = gevent.event.Event()
        self._watcher = gevent.get_hub().loop.async_()
        self._watcher.start(self._event.set)

    def set(self) -> None:
        """Wake the waiting greenlet."""
        self._watcher.send()

    def wait(self) -> None:
        """Wait until the event is set or the greenlet is killed."""
        try:
            self._event.wait()
        finally:
            self._watcher.stop()
            self._watcher.close()


def in_hub() -> bool:
    """Return whether the caller runs in gevent's hub greenlet."""
    return gevent.getcurrent() is gevent.get_hub()


def use_native_queue(pool: ThreadPoolExecutor) -> None:
    """Give a new pool an unpatched queue. On gevent's, each thread dies after its first job."""
    _require(pool, "_work_queue", "this Python's ThreadPoolExecutor")
    pool._work_queue = _queue.SimpleQueue()  # noqa: SLF001 - no argument sets it


class _ThreadingForGrpc:
    """Replaces the module `threading` inside gRPC; only `Thread` differs."""

    Thread = NativeThread

    def __getattr__(self, name: str) -> Any:
        return getattr(threading, name)


@contextlib.contextmanager
def native_grpc_threads() -> Iterator[None]:
    """Make the threads that gRPC starts inside the block native ones.

    Only one thread enters at a time, because gRPC takes a lock that gevent may have patched.
    """
    with _patching_grpc:
        _require(cygrpc, "threading", "the module cygrpc of this grpcio")
        cygrpc.threading = _ThreadingForGrpc()
        try:
            yield
        finally:
            cygrpc.threading = threading


class NativeEventLoop(asyncio.SelectorEventLoop):
    """An event loop for a native thread, which runs no hub for gevent's selector and pools."""

    def __init__(self) -> None:
        _require(selectors, "PollSelector", "this system's module selectors")
        _require(selectors.PollSelector, "_selector_cls", "this Python's PollSelector")
        poll = monkey.get_original("select", "poll")
        super().__init__(type("Selector", (selectors.PollSelector,), {"_selector_cls": poll})())

    async def getaddrinfo(
        self,
        host: Any,
        port: Any,
        *,
        family: int = 0,
        type: int = 0,  # noqa: A002 - asyncio's name for it
        **more: int,
    ) -> Any:
        """Resolve a name in the loop's thread. Only the sidecar's name is ever resolved."""
        return _socket.getaddrinfo(host, port, family, type, **more)
