"""Turn termination signals into exceptions, so that a command can clean up before it exits."""

import signal
import sys
import threading
from collections.abc import Callable
from functools import partial
from types import FrameType
from typing import Any, Never

import click

__all__ = ["TERMINATION_SIGNALS", "raise_on_termination"]

TERMINATION_SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)


def raise_on_termination(context: click.Context) -> None:
    """Install the signal handlers until the context closes. Only the main thread gets signals."""
    if threading.current_thread() is not threading.main_thread():
        return
    for number in TERMINATION_SIGNALS:
        before = signal.getsignal(number)
        # Keep SIGHUP ignored under nohup. Handle SIGINT even if it is ignored, as it is for a
        # script's background jobs: an interrupted start must be rolled back there too.
        if number != signal.SIGHUP or before is not signal.SIG_IGN:
            signal.signal(number, _on_termination)
            context.call_on_close(partial(_restore, number, before))


def _restore(number: int, before: signal.Handlers | Callable[..., Any] | int | None) -> None:
    # Restore the handler only if no signal has arrived; after one, the program is exiting and
    # further signals stay ignored.
    if signal.getsignal(number) is _on_termination:
        signal.signal(number, before)


def _on_termination(number: int, _frame: FrameType | None) -> Never:
    """Handle a termination signal by raising, and ignore further ones so that cleanup completes."""
    for each in TERMINATION_SIGNALS:
        signal.signal(each, signal.SIG_IGN)
    if number == signal.SIGINT:
        raise KeyboardInterrupt
    sys.exit(128 + number)
