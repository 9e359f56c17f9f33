"""Show what kubectl writes to stderr while it waits, such as the prompt of a sign-in.

A credential plugin prints its instructions there and then waits for the user. The errors of a call
that ends at once are held back instead, because the plugin reports or ignores them itself.
"""

import codecs
import os
import sys
import threading
import time
from collections.abc import Callable
from typing import IO

import click

__all__ = ["ErrorOutput"]

HOLD_S = 1.0
SIGN_IN_TIMEOUT_S = 600.0
_POLL_S = 0.2
_END_TIMEOUT_S = 1.0  # a browser that a credential plugin has started may keep the pipe open
_KEPT_CHARACTERS_MAX = 65_536


class ErrorOutput:
    """Reads the stderr of one kubectl process in a thread, and closes it."""

    def __init__(self, pipe: IO[bytes]) -> None:
        self._text = ""
        self._shown = 0
        self._reader = threading.Thread(target=self._read, args=(pipe,), daemon=True)
        self._reader.start()

    def wait(self, is_done: Callable[[float], bool], timeout_s: float) -> None:
        """Call `is_done(seconds)` until it is true, showing the output. Raises TimeoutError.

        The timeout is extended if there is output or a terminal, as a user may be signing in.
        """
        began_s = time.monotonic()
        while not is_done(_POLL_S):
            waited_s = time.monotonic() - began_s
            if waited_s >= HOLD_S:
                self.show()
            may_sign_in = self._text or (sys.stdin is not None and sys.stdin.isatty())
            limit_s = max(timeout_s, SIGN_IN_TIMEOUT_S) if may_sign_in else timeout_s
            if waited_s >= limit_s:
                raise TimeoutError(f"kubectl did not answer within {limit_s:g} s")

    def show(self) -> None:
        """Print the output that has not been shown yet."""
        text = self._text
        if len(text) > self._shown:
            click.echo(text[self._shown :], err=True, nl=False)
            self._shown = len(text)

    def rest(self) -> str:
        """Return what an ended process wrote and was not shown, or else its last line."""
        self._reader.join(_END_TIMEOUT_S)
        return self._text[self._shown :].strip() or self._text.strip().rpartition("\n")[2]

    def _read(self, pipe: IO[bytes]) -> None:
        decoder = codecs.getincrementaldecoder("utf-8")("backslashreplace")
        with pipe:
            while data := os.read(pipe.fileno(), 4_096):
                self._text = (self._text + decoder.decode(data))[:_KEPT_CHARACTERS_MAX]
