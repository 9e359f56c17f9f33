"""Forked processes: gRPC works there only if none of its channels was open in the parent.

A channel made in a process that inherited an open one would crash it, or wait for threads that
stayed behind. So this is noticed at the fork, and opening a client there is refused in words.
"""

from __future__ import annotations

import gc
import os
import time
from pathlib import Path
from typing import Any, Final
from weakref import WeakSet

FORKED: Final = (
    "a client does not survive a fork: open clients in the new process and not before it is made, "
    "close them before, or start processes by `spawn`"
)
_ENDS_WITHIN_S: Final = 1.0  # gRPC's own threads, after the last channel

_open: WeakSet[Any] = WeakSet()
_alive: WeakSet[Any] = WeakSet()  # the closed ones too, as long as anything holds them
_state = {"used": False, "inherited": False}


def opened(channel: Any) -> None:
    """A channel was opened in this process."""
    _open.add(channel)
    _alive.add(channel)
    _state["used"] = True


def closed(channel: Any) -> None:
    """It was closed."""
    _open.discard(channel)


def check_process() -> None:
    """Raise RuntimeError in a process where gRPC cannot work."""
    if _state["inherited"]:
        raise RuntimeError(FORKED)


def _before() -> None:
    """Let what was closed be gone, so that the new process can begin anew."""
    if not _state["used"] or _open:
        return
    gc.collect()  # calls and their errors hold each other, and the channel
    if not _alive:
        _wait_for_threads()
        _state["used"] = False


def _in_child() -> None:
    _state["inherited"] |= _state["used"]


def _wait_for_threads() -> None:
    """GRPC ends its threads in the background."""
    deadline = time.monotonic() + _ENDS_WITHIN_S
    while _grpc_runs() and time.monotonic() < deadline:
        time.sleep(0.005)


def _grpc_runs() -> bool:
    """Whether its timer thread is there; elsewhere than on Linux nobody can tell."""
    for name in Path("/proc/self/task").glob("*/comm"):
        try:
            if name.read_text().startswith("grpc_"):
                return True
        except OSError:  # it has just ended
            continue
    return False


if hasattr(os, "register_at_fork"):  # Windows cannot fork
    os.register_at_fork(before=_before, after_in_child=_in_child)
