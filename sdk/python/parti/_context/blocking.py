"""Lets a pool of threads notice that one of them waits in a call of a `SyncClient`."""

import threading
from collections.abc import Callable
from contextlib import AbstractContextManager, nullcontext
from typing import Final


class _ThisThread(threading.local):
    waiting: Callable[[], AbstractContextManager[None]] = nullcontext  # encloses each such wait


THIS_THREAD: Final = _ThisThread()
