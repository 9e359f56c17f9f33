"""`parti entities reminders`: reads the rows, and turns them into the cells of a table."""

from collections.abc import Iterator
from datetime import UTC, datetime
from typing import Any, Final

from parti_cli.connection import AppConnection
from parti_cli.entities.calls import all_rows, signature
from parti_cli.params.options import Settings
from parti_common.formats.entity_calls import status_in

__all__ = ["COLUMNS", "cells", "listed"]

COLUMNS: Final = (
    *("key", "name", "call", "sender", "status", "since", "due", "repeats"),
    *("failures", "waiting", "last error"),
)


def listed(
    app: AppConnection, settings: Settings, kind: str, key: str | None, *, failing: bool
) -> Iterator[Any]:
    """Yield the rows by key and name. With `failing`, the failing ones and then the paused ones."""
    for wanted in [["failing"], ["paused"]] if failing else [[]]:
        for row in all_rows(app, settings, kind, "reminders", *wanted, key=key):
            if not wanted or status_in(row) in wanted:
                yield row


def cells(row: dict[str, Any]) -> tuple[object, ...]:
    repeats = f"every {row['every_ms'] / 1000:g} s" if row["every_ms"] else "-"
    return (
        row["key"],
        row["name"],
        signature(row["method"], row["args"], row["kwargs"]),
        " ".join(row.get("sender") or "-"),
        status_in(row),
        _time(row.get("since_ms")),
        _time(None if row["blocked"] else row["at_ms"]),
        f"{row['cron']} {row['timezone']}" if row["cron"] else repeats,
        row["failures"],
        row.get("waiting") or "-",
        row["error"] or "-",
    )


def _time(at_ms: int | None) -> str:
    if at_ms is None:
        return "-"
    return datetime.fromtimestamp(at_ms / 1000, UTC).isoformat(timespec="seconds")
