"""`parti entities convert`: asks the owner of each saved entity of a kind to convert it.

Keys are read page by page, and only a few conversions are under way at a time, so the memory does
not grow with the entities. A conversion can be repeated safely, so any failure of its message is
tried again. An entity that is created meanwhile is saved in the current version anyway.
"""

import shlex
import threading
import time
from collections import deque
from collections.abc import Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from dataclasses import dataclass
from typing import Any, Final

from parti_cli import output
from parti_cli.connection import AppConnection
from parti_cli.entities.calls import RefusedError, ask, inspect
from parti_cli.errors import CliError
from parti_cli.params.options import Settings
from parti_cli.progress import ProgressLines
from parti_common.formats.entity_calls import CONVERT

__all__ = ["Conversion", "Result"]

IN_FLIGHT_MAX: Final = 32
PROBLEMS_SHOWN_MAX: Final = 20  # further ones are only counted
RETRY_PAUSES_S: Final = (1.0, 2.0, 4.0, 8.0, 16.0)  # together longer than a failover


@dataclass
class Result:
    """The workers' version of the kind, and the number of entities with each outcome."""

    version: int = 0
    converted: int = 0
    unchanged: int = 0
    failed: int = 0

    def __str__(self) -> str:
        return f"{self.converted:,} converted, {self.unchanged:,} unchanged, {self.failed:,} failed"


class Conversion:
    """One pass over the keys of a kind that follow the key `after`."""

    def __init__(
        self, app: AppConnection, settings: Settings, kind: str, rate: int, after: str
    ) -> None:
        self._app = app
        self._settings = settings
        self._kind = kind
        self._interval_s = 1 / rate
        self._done_key = after  # all keys up to this one are done
        self._result = Result()
        self._progress = ProgressLines()
        self._ended = threading.Event()

    def run(self) -> Result:
        """Convert the entities; raise CliError if the pass cannot be completed."""
        kinds = inspect(self._app, self._settings, "kinds", "kinds")
        versions = {row["kind"]: row["version"] for row in kinds}
        if self._kind not in versions:
            raise CliError(f"the workers have no kind {self._kind!r}, only {', '.join(versions)}")
        self._result.version = versions[self._kind]
        threads = ThreadPoolExecutor(IN_FLIGHT_MAX)
        try:
            self._convert_all(threads)
        except BaseException:
            self._note_how_to_continue()
            raise
        finally:
            self._ended.set()
            threads.shutdown(wait=False, cancel_futures=True)
        return self._result

    def _convert_all(self, threads: ThreadPoolExecutor) -> None:
        running = deque[tuple[str, Future[Any]]]()
        next_s = 0.0
        for key in self._keys():
            while running and (len(running) >= IN_FLIGHT_MAX or running[0][1].done()):
                self._count(*running.popleft())
            # Time that was lost is not made up for, because a burst would follow every outage.
            now_s = time.monotonic()
            if next_s > now_s:
                time.sleep(next_s - now_s)
            next_s = max(next_s, now_s) + self._interval_s
            running.append((key, threads.submit(self._convert, key)))
        while running:
            self._count(*running.popleft())

    def _keys(self) -> Iterator[str]:
        after = [self._done_key, ""]
        while after:
            arguments = (self._app, self._settings, self._kind, "keys")
            page = self._retried("the next keys", inspect, *arguments, after=after)
            yield from (row["key"] for row in page["items"])
            after = page["after"]

    def _convert(self, key: str) -> Any:
        """Convert an entity, with one call for each page of its maps."""
        after, is_converted = None, False
        while True:
            payload = {"call": f"{self._kind}.{CONVERT}", "kwargs": {"after": after}}
            answer = self._retried(repr(key), ask, self._app, self._settings, key, payload)
            after, is_converted = answer.get("after"), is_converted or answer["converted"]
            if not after or answer["version"] != self._result.version or self._ended.is_set():
                return answer | {"converted": is_converted}
            self._progress.note(f"{self._result}; {key!r} is at {after[1]!r} of {after[0]}")

    def _retried(self, what: str, send: Callable[..., Any], *args: Any, **kwargs: Any) -> Any:
        pauses_s = iter(RETRY_PAUSES_S)
        while True:
            try:
                return send(*args, **kwargs)
            except RefusedError:
                raise
            except CliError as error:
                error.message = f"{what}: {error.message}"
                if (pause_s := next(pauses_s, None)) is None or self._ended.wait(pause_s):
                    raise
                self._progress.note(f"trying again after a failure of {error.message}")

    def _count(self, key: str, running: Future[Any]) -> None:
        answer, result = running.result(), self._result
        if answer["version"] != result.version:
            low, high = sorted((answer["version"], result.version))
            self._done_key = ""  # older workers may have passed over any of the earlier keys
            raise CliError(
                f"the workers have the versions {low} and {high} of {self._kind}",
                hint="Run the command again when the rolling update is complete.",
            )
        if answer["problem"]:
            result.failed += 1
            if result.failed <= PROBLEMS_SHOWN_MAX:
                output.note(f"cannot convert {key!r}: {answer['problem']}")
        elif answer["converted"]:
            result.converted += 1
        else:
            result.unchanged += 1
        self._done_key = key
        self._progress.note(f"{result}, up to the key {key!r}")

    def _note_how_to_continue(self) -> None:
        if self._done_key:
            option = f"--after={shlex.quote(self._done_key)}"
            output.note(f"stopped with {self._result}; to continue there, add {option}")
