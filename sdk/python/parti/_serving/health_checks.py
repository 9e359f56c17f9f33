"""Runs a worker's health checks, and reports their result to the sidecar.

They run only if the sidecar asks for them, which it does with `unhealthy_failover_ms`. A check that
hangs has failed, so reports never wait for it. It is not started again until it has ended.

Time in which the event loop is blocked does not count against a check. The cause is usually one
key's handler, which a failover would only take to the next pod.
"""

import asyncio
import contextlib
import inspect
import logging
import sys
import threading
from collections.abc import Awaitable, Callable
from concurrent.futures import Future
from typing import Final

from parti import _limits as limits
from parti._arguments import check_function
from parti._runtime.threads import start_thread
from parti._serving.handler import is_async
from parti._serving.outbox import Outbox
from parti_common.tasks import shield, start_task
from parti_common.text.passwords import without_passwords
from parti_proto import app_pb2

logger = logging.getLogger("parti.worker")

HealthCheck = Callable[[], object]
AsyncCheck = Callable[[], Awaitable[object]]
# It has no duration, or the operator would rewrite the cluster's status each second.
_NO_ANSWER: Final = "no answer in time"
_STEP_MS: Final = 10  # a wait for checks is measured in steps
_STEP_MS_MAX: Final = 15  # a step that takes longer was held up by the event loop


class HealthChecks:
    """The checks of one worker. Each fails by raising or by returning False."""

    def __init__(self) -> None:
        self.by_name: dict[str, AsyncCheck] = {}
        self._thread: _CheckThread | None = None
        # The checks start together, so that slow ones also pass together. Each returns its problem.
        self._runs: dict[str, asyncio.Task[str]] = {}
        self._began_s = 0.0
        self._waited_ms = 0  # since then, while the event loop was not blocked
        self._logged = ""  # the name of the failing check

    def add_function(self, function: HealthCheck) -> None:
        """Add the application's own check. A plain function runs in a thread."""
        check_function(function, "health_check")
        if is_async(function):
            self.by_name["health check"] = lambda: _awaited(function())
        else:
            self._thread = self.by_name["health check"] = _CheckThread(function)

    def close(self) -> None:
        if self._thread is not None:
            self._thread.close()

    async def report_if_wanted(self, outbox: Outbox, every_s: asyncio.Future[float]) -> None:
        """Begin to report when the sidecar has named an interval."""
        await self.keep_reporting(outbox, await shield(every_s))

    async def keep_reporting(self, outbox: Outbox, every_s: float) -> None:
        """Run the checks and queue one report in each interval, until cancelled."""
        now_s = asyncio.get_running_loop().time
        self._forget_if_ended()
        try:
            while True:
                next_s = now_s() + every_s
                if not self._runs:
                    self._began_s, self._waited_ms = now_s(), 0
                    for name, check in self.by_name.items():
                        run = start_task(_problem_of(check), name="parti-health-check")
                        self._runs[name] = run
                await self._wait_for_runs(round(every_s * 1000))
                report = self._report(now_s() - self._began_s)
                self._forget_if_ended()  # only now, or a late pass would never be reported
                outbox.report_health(report)
                self._log(report)
                if self._waited_ms >= limits.HEALTH_CHECK_MS_MAX:
                    self._cancel_runs()
                await asyncio.sleep(next_s - now_s())
        finally:
            self._cancel_runs()

    async def _wait_for_runs(self, wait_ms: int) -> None:
        """Wait until all checks have ended, or for `wait_ms` of an event loop that could run."""
        now_s, until_ms = asyncio.get_running_loop().time, self._waited_ms + wait_ms
        running = set(self._runs.values())
        while running and self._waited_ms < until_ms:
            began_s, step_ms = now_s(), min(_STEP_MS, until_ms - self._waited_ms)
            _, running = await asyncio.wait(running, timeout=step_ms / 1000)
            self._waited_ms += min(round((now_s() - began_s) * 1000), _STEP_MS_MAX)

    def _cancel_runs(self) -> None:
        for task in self._runs.values():
            task.cancel()  # and not awaited, because a check may ignore this

    def _forget_if_ended(self) -> None:
        if all(task.done() for task in self._runs.values()):
            self._runs = {}

    def _report(self, took_s: float) -> app_pb2.HealthReport:
        report = app_pb2.HealthReport(took_ms=min(round(took_s * 1000), limits.TIMEOUT_MS_MAX))
        for name, task in self._runs.items():
            if not task.done() or task.cancelling():
                problem = _NO_ANSWER
            else:
                problem = "the check was cancelled" if task.cancelled() else task.result()
            # The sidecar gives a late function more time, so that must not hide another failure.
            is_late_function = (report.check, report.problem) == ("health check", _NO_ANSWER)
            if problem and (is_late_function or not report.problem):
                report.check, report.problem = name, problem
        return report

    def _log(self, report: app_pb2.HealthReport) -> None:
        if report.check == self._logged:
            return
        self._logged = report.check
        if report.check:
            logger.warning("this worker fails a check: %s: %r", report.check, report.problem)
        else:
            logger.info("this worker passes its health checks again")


async def _problem_of(check: AsyncCheck) -> str:
    """Run a check, and return why it has failed, or "" if it has passed."""
    try:
        return "it returned False" if _is_false(await check()) else ""
    except Exception as error:  # noqa: BLE001 - any error is the check's result
        text = type(error).__name__
        with contextlib.suppress(Exception):  # its `__str__` is application code
            text = f"{text}: {error}".removesuffix(": ")
        text = without_passwords(text[: 2 * limits.ERROR_TEXT_CHARS_MAX])
        return text[: limits.ERROR_TEXT_CHARS_MAX].encode(errors="replace").decode()


def _is_false(result: object) -> bool:
    """Return whether a result is False, or NumPy's False, which comparing its numbers gives."""
    return result is False or result is getattr(sys.modules.get("numpy"), "False_", False)


async def _awaited(result: object) -> object:
    return await result if inspect.isawaitable(result) else result


class _CheckThread:
    """Calls a plain function, always in the same thread, so that it can keep a connection.

    It is a daemon thread, because a pool's thread that hangs would keep the process from exiting.
    """

    def __init__(self, function: HealthCheck) -> None:
        self._function = function
        self._call: Future[object] | None = None
        self._wanted = threading.Semaphore(0)
        self._closed = False

    async def __call__(self) -> object:
        if self._call is None:
            start_thread(self._run, "parti-health-check")
        if self._call is None or self._call.done():
            self._call = Future()
            self._call.set_running_or_notify_cancel()  # a cancelled wait leaves it running
            self._wanted.release()
        return await _awaited(await asyncio.wrap_future(self._call))

    def close(self) -> None:
        self._closed = True
        self._wanted.release()

    def _run(self) -> None:
        while self._wanted.acquire() and not self._closed:
            assert self._call is not None
            try:
                self._call.set_result(self._function())
            except BaseException as error:  # noqa: BLE001 - raised in the event loop
                # An asyncio future rejects StopIteration, and SystemExit would end the loop.
                fits = isinstance(error, Exception) and not isinstance(error, StopIteration)
                self._call.set_exception(error if fits else RuntimeError(repr(error)))
