"""Lets the SDK's native threads use the locks that gevent has patched.

They cannot avoid those locks: gRPC, `logging` and every import take one. But a native thread that
waits for such a lock may never wake. With older versions of gevent, neither does a greenlet that
waits for a native thread to release it. So once one of the SDK's threads has used a lock, all
callers poll it instead of waiting in its queue. Other locks behave as before.
"""

import math
import time
from collections.abc import Callable
from typing import Any, Final

import gevent
from gevent import monkey
from gevent.lock import BoundedSemaphore
from gevent.thread import LockType

_POLL_EVERY_S: Final = 0.001

_native_sleep: Any = monkey.get_original("time", "sleep")
_this_thread: Any = monkey.get_original("_thread", "_local")()
_gevent_acquire: Callable[[Any, bool, float], bool] = LockType.acquire


def install() -> None:
    """Wrap `acquire` of all patched locks. Call it before a native thread starts."""
    LockType.parti_polled = False
    LockType.parti_queued = 0  # callers that may be in the lock's queue
    LockType.acquire = _acquire


def register_native_thread() -> None:
    """Record that the calling thread is one of the SDK's native threads."""
    _this_thread.registered = True


def _acquire(lock: Any, blocking: bool = True, timeout: float = -1) -> bool:  # noqa: FBT001, FBT002 - the signature of Lock.acquire
    if hasattr(_this_thread, "registered"):
        lock.parti_polled = True
        return _poll(lock, timeout if blocking else 0, _native_sleep)
    if not blocking:
        return _gevent_acquire(lock, blocking, timeout)
    lock.parti_queued += 1  # before the check, so that a native thread cannot miss this caller
    try:
        if not lock.parti_polled:
            return _gevent_acquire(lock, blocking, timeout)
    finally:
        lock.parti_queued -= 1
    return _poll(lock, timeout, gevent.sleep)


def _poll(lock: Any, timeout: float | None, sleep: Callable[[float], object]) -> bool:
    """Acquire a lock once its queue is empty; return False after the timeout."""
    deadline = math.inf if timeout is None or timeout < 0 else time.monotonic() + timeout
    # On failure, the lock's own `acquire` would create a hub in a native thread.
    while lock.parti_queued or not BoundedSemaphore.acquire(lock, blocking=False):
        if time.monotonic() >= deadline:
            return False
        sleep(_POLL_EVERY_S)
    return True
