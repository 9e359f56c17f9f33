"""The background loop, and callers that are interrupted or garbage-collected."""

import asyncio
import subprocess
import sys
import threading
from collections.abc import AsyncGenerator, Iterator

import pytest

from parti._runtime.threads import OneShotEvent
from parti._sync.loop_thread import LoopThread

WAIT_S = 10.0


@pytest.fixture
def loop() -> Iterator[LoopThread]:
    made = LoopThread()
    yield made
    made.stop()


class TimeLimitError(Exception):
    """The exception that a program's signal handler raises."""


def test_a_call_ends_when_the_handler_of_a_signal_raises(
    loop: LoopThread, monkeypatch: pytest.MonkeyPatch
) -> None:
    began, ended = threading.Event(), threading.Event()

    async def work() -> None:
        try:
            began.set()
            await asyncio.Event().wait()
        finally:
            ended.set()

    def interrupted(_: object) -> None:
        assert began.wait(WAIT_S)
        raise TimeLimitError

    with monkeypatch.context() as patches:
        patches.setattr(OneShotEvent, "wait", interrupted)
        with pytest.raises(TimeLimitError):
            loop.call(work())
    assert ended.wait(WAIT_S)


class Numbers:
    """An async generator that records when it is closed."""

    def __init__(self) -> None:
        self.closed = threading.Event()

    async def stream(self) -> AsyncGenerator[int]:
        try:
            yield 1
            yield 2
        finally:
            self.closed.set()


def test_the_garbage_collector_may_end_an_iteration_in_the_thread_of_the_loop() -> None:
    loop, numbers = LoopThread(), Numbers()
    iteration = loop.iterate(numbers.stream())
    assert next(iteration) == 1
    loop._loop.call_soon_threadsafe(iteration.close)  # type: ignore[attr-defined]  # a generator
    assert numbers.closed.wait(WAIT_S)
    loop.stop()


def test_the_garbage_collector_may_end_an_iteration_while_a_call_begins() -> None:
    loop, numbers = LoopThread(), Numbers()
    iteration = loop.iterate(numbers.stream())
    assert next(iteration) == 1

    def collect() -> None:
        with loop._entering:
            iteration.close()  # type: ignore[attr-defined]  # a generator

    threading.Thread(target=collect, daemon=True).start()
    assert numbers.closed.wait(WAIT_S)
    loop.stop()


_FORKED = """
import asyncio, os, signal, warnings
from parti._sync.loop_thread import LoopThread
warnings.simplefilter("ignore")
loop = LoopThread()
if os.fork():
    loop.stop()
    os._exit(os.waitstatus_to_exitcode(os.wait()[1]))
signal.alarm(5)
try:
    loop.call(asyncio.sleep(0))
except RuntimeError as error:
    os._exit(7 if "fork" in str(error) else 8)
"""


@pytest.mark.slow
def test_a_call_in_a_forked_process_raises() -> None:
    """The loop's thread exists only in the parent, so the call would hang."""
    assert (
        subprocess.run([sys.executable, "-c", _FORKED], timeout=WAIT_S, check=False).returncode == 7
    )
