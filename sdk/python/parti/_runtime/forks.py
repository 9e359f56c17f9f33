"""Fork safety: gRPC works in a child process only if the parent had no open channel.

Otherwise a new channel in the child crashes, or waits for threads that exist only in the parent.
Fork hooks detect this case, and opening a client in such a child raises RuntimeError. uWSGI forks
without running Python's hooks, so the id of the process with open channels is compared too.
"""

import gc
import multiprocessing
import os
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Final
from weakref import WeakSet

FORKED: Final = (
    "a client does not survive a fork: open clients in the new process only, "
    "close them before the fork, or start processes with `spawn`; give uWSGI `--lazy-apps`"
)
_ENDS_WITHIN_S: Final = 1.0  # longest wait for gRPC's threads to exit after the last channel
_GRPC_THREADS: Final = ("grpc_", "event_engine", "lifeguard")  # how their names begin
_THREADS: Final = Path("/proc/self/task")

_open: WeakSet[Any] = WeakSet()
_alive: WeakSet[Any] = WeakSet()  # includes closed channels that are still referenced
_state = {"used": False, "inherited": False}
_open_in: set[int] = set()  # the id of the process, while it has an open channel


def opened(channel: Any) -> None:
    """Record that a channel was opened in this process."""
    _open.add(channel)
    _alive.add(channel)
    _open_in.add(os.getpid())
    _state["used"] = True


def closed(channel: Any) -> None:
    """Record that a channel was closed."""
    _open.discard(channel)
    if not _open:
        _open_in.clear()


def check_process() -> None:
    """Raise RuntimeError in a process where gRPC cannot work."""
    if _state["inherited"] or _open_in - {os.getpid()}:
        raise RuntimeError(FORKED)


def is_importing_main() -> bool:
    """Return whether `multiprocessing` is importing the main module to prepare a new process.

    It has no public name for this state. The flag is gone before the process's target runs.
    """
    return getattr(multiprocessing.current_process(), "_inheriting", False)


def _before() -> None:
    """Before a fork, free closed channels and let gRPC shut down, so that the child can use it."""
    if not _state["used"] or _open:
        return
    gc.collect()  # calls and their errors form cycles that reference the channel
    if not _alive:
        _wait_for_threads()
        _open_in.clear()
        _state["used"] = False


def _in_child() -> None:
    _state["inherited"] |= _state["used"]


def _wait_for_threads() -> None:
    """Delay the fork until gRPC's background threads have exited, for at most a second."""
    deadline = time.monotonic() + _ENDS_WITHIN_S
    while _grpc_may_run() and time.monotonic() < deadline:
        time.sleep(0.005)


def _grpc_may_run() -> bool:
    """Return whether a gRPC thread may be running; always False without Linux's /proc.

    When a thread exits while the directory is read, the listing can omit other threads too. So a
    listing with fewer threads than the process had before it does not show that gRPC has ended.
    """
    try:
        count = _THREADS.stat().st_nlink - 2  # one link for each thread, besides "." and ".."
    except OSError:
        return False
    names = list(_thread_names())
    return len(names) < count or any(name.startswith(_GRPC_THREADS) for name in names)


def _thread_names() -> Iterator[str]:
    for path in _THREADS.glob("*"):
        try:
            yield (path / "comm").read_text().strip()
        except OSError:  # the thread has just exited
            continue


if hasattr(os, "register_at_fork"):  # Windows cannot fork
    os.register_at_fork(before=_before, after_in_child=_in_child)
