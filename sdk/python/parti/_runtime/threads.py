"""Native threads and one-shot events, with or without gevent's monkey patches.

The modules that touch gevent are imported only in a patched process.
"""

# ruff: noqa: PLC0415 - importing `gevent_support` imports gevent

import contextlib
import sys
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from parti._runtime.gevent_support import GreenletEvent, NativeThread


def gevent_is_active() -> bool:
    """Return whether gevent has patched any module; a program may leave threads unpatched."""
    monkey: Any = sys.modules.get("gevent.monkey")
    return monkey is not None and bool(monkey.is_anything_patched())


def threads_are_greenlets() -> bool:
    """Return whether gevent has patched `threading`. Raise RuntimeError if eventlet has."""
    eventlet: Any = sys.modules.get("eventlet.patcher")
    if eventlet is not None and eventlet.is_monkey_patched("thread"):
        raise RuntimeError(
            "eventlet has replaced the threads that parti needs: patch with thread=False, "
            "or use gevent or ordinary threads"
        )
    return gevent_is_active() and bool(sys.modules["gevent.monkey"].is_module_patched("threading"))


def start_thread(target: Callable[[], object], name: str) -> threading.Thread | NativeThread:
    """Run a function in a native daemon thread."""
    kind: type[threading.Thread | NativeThread] = threading.Thread
    if threads_are_greenlets():
        from parti._runtime import gevent_support

        kind = gevent_support.NativeThread
    thread = kind(target=target, name=name, daemon=True)
    thread.start()
    return thread


def thread_pool(threads_max: int, name: str) -> ThreadPoolExecutor:
    """Return a thread pool that also works after gevent's `patch_all(thread=False)`."""
    pool = ThreadPoolExecutor(threads_max, name)
    if gevent_is_active() and not threads_are_greenlets():
        from parti._runtime import gevent_support

        gevent_support.use_native_queue(pool)
    return pool


def native_threads_for_grpc() -> contextlib.AbstractContextManager[None]:
    """Return a context in which gRPC starts native threads, even if gevent has patched them."""
    if not threads_are_greenlets():
        return contextlib.nullcontext()
    from parti._runtime import gevent_support

    return gevent_support.native_grpc_threads()


class OneShotEvent:
    """An event that any thread sets once, and that its creator waits for."""

    def __init__(self) -> None:
        self._unset = threading.Lock()
        self._unset.acquire()

    def set(self) -> None:
        """Wake the waiting thread."""
        self._unset.release()

    def wait(self) -> None:
        """Block until the event is set or a signal handler raises."""
        self._unset.acquire()


def make_one_shot_event() -> OneShotEvent | GreenletEvent:
    """Return a one-shot event that blocks only the calling thread or greenlet."""
    patched = threads_are_greenlets()
    if not gevent_is_active():
        return OneShotEvent()
    from parti._runtime import gevent_support

    # A destructor may run in the hub, which cannot switch to another greenlet.
    if not patched and gevent_support.in_hub():
        return OneShotEvent()
    return gevent_support.GreenletEvent()
