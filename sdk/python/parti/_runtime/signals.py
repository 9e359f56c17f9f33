"""The signals that stop a worker, kept apart from those of the processes that it forks.

A forked process inherits the loop's handlers and the socket by which they wake it. `terminate()` of
`multiprocessing` would stop the worker through that socket, and leave the child running.
"""

from __future__ import annotations

import asyncio
import os
import signal
import threading
from collections.abc import Callable
from typing import Final

STOPPING: Final = (signal.SIGTERM, signal.SIGINT)

_installed: list[object] = []  # the loop's handler of SIGTERM
_forking = threading.local()


def on_stop_signals(stop: Callable[[], None]) -> None:
    """Have the running loop call this, for as long as it lives."""
    loop = asyncio.get_running_loop()
    if not hasattr(os, "register_at_fork"):  # Windows: no forks, and no `add_signal_handler`
        for number in STOPPING:
            signal.signal(number, lambda *_: loop.call_soon_threadsafe(stop))
        return
    for number in STOPPING:
        loop.add_signal_handler(number, stop)
    if not _installed:
        os.register_at_fork(before=_hold, after_in_parent=_let_in, after_in_child=_in_child)
    _installed[:] = [signal.getsignal(signal.SIGTERM)]


def _hold() -> None:
    """A child may get a signal before it has run its first line."""
    _forking.mask = signal.pthread_sigmask(signal.SIG_BLOCK, STOPPING)


def _let_in() -> None:
    signal.pthread_sigmask(signal.SIG_SETMASK, _forking.mask)


def _in_child() -> None:
    """Ctrl-C reaches the whole group and stays without effect here: handlers are to finish."""
    try:
        if signal.getsignal(signal.SIGTERM) in _installed:
            signal.set_wakeup_fd(-1)
            signal.signal(signal.SIGTERM, signal.SIG_DFL)
    finally:
        _let_in()
