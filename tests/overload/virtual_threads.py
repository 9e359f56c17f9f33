"""Real threads in virtual time. The event loop stands still while one of them runs."""

import asyncio
import queue
import threading
from concurrent.futures import ThreadPoolExecutor

_WAIT_S = 60
_current = threading.local()


class VirtualThread(ThreadPoolExecutor):
    """An executor with one thread, whose functions wait only in this module's `sleep`."""

    def __init__(self, loop: asyncio.AbstractEventLoop):
        super().__init__(1)
        self._loop = loop
        self._resumed, self._paused = queue.SimpleQueue(), queue.SimpleQueue()

    def submit(self, function, *arguments):
        def run():
            _current.thread = self
            self._resumed.get(timeout=_WAIT_S)
            return function(*arguments)

        def begin():  # later, so that the submitter's callbacks run before this one
            if not future.cancelled():
                future.add_done_callback(lambda _: self._paused.put(None))
                self._resume()

        future = super().submit(run)
        self._loop.call_soon_threadsafe(begin)
        return future

    def _resume(self):
        self._resumed.put(None)
        if (seconds := self._paused.get(timeout=_WAIT_S)) is not None:
            self._loop.call_later(seconds, self._resume)


def sleep(seconds):
    _current.thread._paused.put(seconds)
    _current.thread._resumed.get(timeout=_WAIT_S)
