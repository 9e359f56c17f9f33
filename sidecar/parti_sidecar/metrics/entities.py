"""What an entity worker reports to its sidecar: its counts, and a problem with its database."""

import time

from parti_common.formats.entity_calls import (
    DATABASE_PROBLEM_CHARS_MAX,
    ENTITY_GAUGES,
    ENTITY_NUMBERS,
)
from parti_common.text.passwords import reported_text
from parti_proto import app_pb2

DATABASE_REPORT_SECONDS = 60  # a worker whose database hangs reports about every 35 s


class EntityMeter:
    """Keeps the reports for the metrics and the member's status. Other workers send none."""

    def __init__(self) -> None:
        self.counts: dict[str, int] = {}  # by field of `EntityCounts`; empty until the first report
        self.due_failing: dict[str, int] = {}  # reminders and tells that keep failing, by kind
        self.blocked_senders: dict[str, int] = {}  # by the kind of their receiver
        self.versions: dict[str, int] = {}  # by kind; 0 if the worker is too old to tell
        self._database_report = ("", 0.0)  # the problem, and the time at which it expires

    @property
    def database_problem(self) -> str:
        """Why the entity worker cannot use its database; empty if it can, or has fallen silent."""
        problem, until = self._database_report
        return problem if time.monotonic() < until else ""

    def database_reported(self, problem: str) -> None:
        """Replace the entity worker's report about its database."""
        until = time.monotonic() + DATABASE_REPORT_SECONDS
        self._database_report = (reported_text(problem, DATABASE_PROBLEM_CHARS_MAX), until)

    def counts_reported(self, counts: app_pb2.EntityCounts) -> None:
        """Add the increases of an entity worker's counters, and replace its gauges."""
        self.due_failing = dict(counts.due_failing)
        self.blocked_senders = dict(counts.blocked_senders)
        self.versions = self.versions or dict.fromkeys(self.due_failing, 0)
        for name in ENTITY_NUMBERS:
            before = 0 if name in ENTITY_GAUGES else self.counts.get(name, 0)
            self.counts[name] = before + getattr(counts, name)
