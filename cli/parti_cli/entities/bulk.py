"""`parti entities run-failing` and `cancel-failing`: list the failing rows, and repair them.

The listing is repaired in parts, so the memory does not grow with it. A part ends with an entity's
last row. Otherwise the listing could meet tells that failed only after the repair had woken them.
"""

from collections import Counter, defaultdict
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from itertools import batched
from typing import Final, NamedTuple

from parti_cli import output
from parti_cli.connection import AppConnection
from parti_cli.entities.calls import all_rows, ask, repair_call
from parti_cli.params.options import Settings
from parti_cli.progress import ProgressLines
from parti_common.formats.entity_calls import random_call_id

__all__ = ["BulkRepair", "Result", "Selection"]

PART_ROWS: Final = 8_192
BATCH_ROWS_MAX: Final = 128
IN_FLIGHT_MAX: Final = 8

_Batch = tuple[tuple[str, str], ...]  # the keys and names of some rows of one bucket


class Selection(NamedTuple):
    """The arguments of the command."""

    kind: str
    key: str | None
    method: str | None
    paused: bool
    dry_run: bool


@dataclass
class Result:
    """The numbers of reminders and tells."""

    selected: int = 0
    waiting: int = 0  # behind the selected ones
    changed: int = 0  # the others have succeeded meanwhile
    methods: dict[str, int] = field(default_factory=dict)  # the selected ones by their method


class BulkRepair:
    """One pass over a kind's reminders and tells."""

    def __init__(
        self, app: AppConnection, settings: Settings, action: str, selection: Selection
    ) -> None:
        self._app = app
        self._settings = settings
        self._action = action
        self._selection = selection
        self._result = Result()
        self._progress = ProgressLines()
        self._left_out = Counter[str]()  # by the option that would select them

    def run(self) -> Result:
        """Repair the selected rows; raise CliError if the pass cannot be completed."""
        threads, result = ThreadPoolExecutor(IN_FLIGHT_MAX), self._result
        try:
            for part in self._parts():
                for count in () if self._selection.dry_run else threads.map(self._repair, part):
                    result.changed += count
                    self._note_progress()
        except BaseException:
            if result.changed:
                output.note(f"stopped after at least {result.changed:,} of {result.selected:,}")
            raise
        finally:
            threads.shutdown(wait=False, cancel_futures=True)
        for options, count in sorted(self._left_out.items()):
            output.note(f"not selected: {count:,} that need {options}")
        return result

    def _parts(self) -> Iterator[list[_Batch]]:
        kind, only_key, result = self._selection.kind, self._selection.key, self._result
        rows = all_rows(self._app, self._settings, kind, "names", "failing", "paused", key=only_key)
        buckets, size, last_key = defaultdict[int, list[tuple[str, str]]](list), 0, ""
        for key, name, method, status, waiting, bucket in rows:
            if size >= PART_ROWS and key != last_key:
                yield _batches(buckets)
                buckets, size = defaultdict(list), 0
            if self._is_selected(method, status):
                buckets[bucket].append((key, name))
                size, last_key = size + 1, key
                result.selected += 1
                result.waiting += waiting
                result.methods[method] = result.methods.get(method, 0) + 1
                self._note_progress()
        yield _batches(buckets)

    def _is_selected(self, method: str, status: str) -> bool:
        selection, options = self._selection, []
        if selection.method not in (None, method, f"{selection.kind}.{method}"):
            options.append(f"--method {method}")
        if status == "paused" and not selection.paused:
            options.append("--paused")
        if options:
            self._left_out[" ".join(options)] += 1
        return not options

    def _repair(self, rows: _Batch) -> int:
        """Send a batch until the owners have handled all its rows; return how many they changed."""
        count = 0
        while rows:
            arguments = {"rows": rows, "paused": self._selection.paused}
            call = repair_call(self._selection.kind, self._action, arguments)
            reply = ask(self._app, self._settings, rows[0][0], call | {"id": random_call_id()})
            count, rows = count + reply["changed"], reply["again"]
        return count

    def _note_progress(self) -> None:
        if self._progress.is_due:
            result = self._result
            self._progress.note(f"so far: {result.selected:,} selected, {result.changed:,} changed")


def _batches(buckets: dict[int, list[tuple[str, str]]]) -> list[_Batch]:
    return [x for rows in buckets.values() for x in batched(rows, BATCH_ROWS_MAX, strict=False)]
