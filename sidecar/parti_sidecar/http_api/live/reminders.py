"""Render the table of a kind's reminders and tells, in which the failing ones come first."""

import json
import shlex
from collections.abc import Mapping, Sequence
from datetime import UTC, datetime
from typing import Any, Final

from parti_common.formats.entity_calls import status_in
from parti_sidecar.http_api.live.tags import Html, span_text, tag

# The statuses in the order of the table. Each group takes one pass over the kind's rows.
GROUPS: Final = (("failing",), ("paused",), ("scheduled", "blocked"))
CALL_CHARS_MAX: Final = 120
_TITLES: Final = ("Key", "Status", "Call", "Sender", "Since", "Due", "Waiting", "Error")
_TONES: Final = {"failing": "bad", "paused": "warn"}
_UNIX_MS_MAX: Final = 253_402_300_799_000  # the end of the year 9999

Row = Mapping[str, Any]


def reminder_table(kind: str, rows: Sequence[Row], unix_ms: int) -> Html:
    """Render the rows. Each cell carries its title, which a phone shows beside it."""
    lines = []
    for row in rows:
        cells = zip(_TITLES, _cells(kind, row, unix_ms), strict=True)
        lines.append(tag("tr", *(tag("td", x, **{"data-title": title}) for title, x in cells)))
    head = tag("thead", tag("tr", *(tag("th", title) for title in _TITLES)))
    return tag("table", head, tag("tbody", *lines))


def _cells(kind: str, row: Row, unix_ms: int) -> Sequence[object]:
    status, failures = status_in(row), row["failures"]
    times = f" {failures:,} time{'s' * (failures != 1)}" if status == "failing" and failures else ""
    return (
        tag("a", row["key"], href="#entities", **{"data-key": json.dumps(row["key"])}),
        tag(
            "span", f"failed{times}" if times else status, class_=f"badge {_TONES.get(status, '')}"
        ),
        _call(row),
        " ".join(row.get("sender") or ()),
        _time(row.get("since_ms"), unix_ms) if status != "scheduled" else "",
        _time(None if row["blocked"] else row["at_ms"], unix_ms),
        f"{row['waiting']:,} behind it" if row.get("waiting") else "",
        _error_and_repair(kind, row, status) if status in _TONES else "",
    )


def _call(row: Row) -> Html:
    """Render the call, with the name that the application chose and the repetition."""
    arguments = [json.dumps(each, ensure_ascii=False) for each in row["args"]]
    arguments += (
        f"{name}={json.dumps(x, ensure_ascii=False)}" for name, x in row["kwargs"].items()
    )
    text = ", ".join(arguments)
    shown = text if len(text) <= CALL_CHARS_MAX else f"{text[:CALL_CHARS_MAX]}..."
    notes = (
        "" if row["name"] == row["method"] or row["name"].startswith("~") else row["name"],
        f"{row['cron']} {row['timezone']}" if row["cron"] else "",
        f"every {row['every_ms'] / 1000:g} s" if row["every_ms"] else "",
    )
    call = tag("div", f"{row['method']}({shown})", title=row["name"])
    return tag("div", call, tag("small", ", ".join(filter(None, notes))))


def _time(at_ms: int | None, unix_ms: int) -> str:
    if at_ms is None:
        return ""
    span = span_text(abs(at_ms - unix_ms))
    moment = datetime.fromtimestamp(min(max(at_ms, 0), _UNIX_MS_MAX) / 1000, UTC)
    text = f"in {span}" if at_ms > unix_ms else f"{span} ago"
    return tag("time", text, title=f"{moment:%Y-%m-%d %H:%M:%S} UTC")


def _error_and_repair(kind: str, row: Row, status: str) -> Html:
    words = ["--method", row["method"], *(["--paused"] if status == "paused" else [])]
    words += [*(["--"] if row["key"].startswith("-") else []), kind, row["key"]]
    command = f"parti entities run-failing {' '.join(map(_quoted, words))}"
    return tag("div", tag("div", row["error"] or "", class_=_TONES[status]), tag("code", command))


def _quoted(word: str) -> str:
    """Quote a word for a shell. The page would show an unprintable character as an escape."""
    if word.isprintable():
        return shlex.quote(word)
    return "$'{}'".format("".join(f"\\x{byte:02x}" for byte in word.encode()))
