"""Handles the signals that stop a worker, and keeps forked children from triggering the handlers.

A forked child inherits the loop's signal handlers and its wake-up socket. Without the fork hooks,
`multiprocessing`'s `terminate()` would stop the worker through that socket, not the child.
"""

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
    """Call `stop` in the running loop on SIGTERM and SIGINT."""
    loop = asyncio.get_running_loop()
    if not hasattr(os, "register_at_fork"):  # Windows: no forks, and no `add_signal_handler`
        for number in STOPPING:
            signal.signal(number, lambda *_: loop.call_soon_threadsafe(stop))
        task = asyncio.current_task()
        assert task is not None
        task.add_done_callback(_restore_defaults)
        return
    for number in STOPPING:
        loop.add_signal_handler(number, stop)
    if not _installed:
        os.register_at_fork(
            before=_block_signals, after_in_parent=_unblock_signals, after_in_child=_in_child
        )
    _installed[:] = [signal.getsignal(signal.SIGTERM)]


def _restore_defaults(_task: object) -> None:
    """Restore Python's default handlers, as closing the loop does on other systems."""
    signal.signal(signal.SIGTERM, signal.SIG_DFL)
    signal.signal(signal.SIGINT, signal.default_int_handler)


def _block_signals() -> None:
    """Block the signals during a fork, because a child can get one before its hook has run."""
    _forking.mask = signal.pthread_sigmask(signal.SIG_BLOCK, STOPPING)


def _unblock_signals() -> None:
    signal.pthread_sigmask(signal.SIG_SETMASK, _forking.mask)


def _in_child() -> None:
    """Restore the default SIGTERM in the child. Ctrl-C stays ignored, so that handlers finish."""
    try:
        if signal.getsignal(signal.SIGTERM) in _installed:
            signal.set_wakeup_fd(-1)
            signal.signal(signal.SIGTERM, signal.SIG_DFL)
    finally:
        _unblock_signals()
