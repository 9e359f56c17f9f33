"""Structured logging: each event is one line with a fixed message and named values.

`event(logger, "partition granted", partition=7, epoch=3)` becomes a JSON object or a human-readable
line. The message never contains values, so that it can be searched and counted. Nothing is logged
per routed message; frequent events are metrics. Passwords are masked, because a text may be an
application's error.

Logs go to standard error, because standard output is for `--print-config` and `--version`.
"""

import json
import logging
import sys
from datetime import UTC, datetime
from enum import StrEnum
from typing import TextIO

from parti_common.text.escapes import visible
from parti_common.text.passwords import without_passwords

_VALUES = "parti_values"  # the LogRecord attribute that holds an event's values


class LogFormat(StrEnum):
    """The output format of log lines."""

    JSON = "json"
    HUMAN = "human"


class LogLevel(StrEnum):
    """The minimum severity that is logged."""

    DEBUG = "debug"
    INFO = "info"
    WARNING = "warning"
    ERROR = "error"


_LEVELS = {
    LogLevel.DEBUG: logging.DEBUG,
    LogLevel.INFO: logging.INFO,
    LogLevel.WARNING: logging.WARNING,
    LogLevel.ERROR: logging.ERROR,
}
# Keys that every line has; a value of the same name would hide them.
_RESERVED = frozenset({"time", "level", "logger", "event", "traceback"})


def event(
    logger: logging.Logger,
    sentence: str,
    *,
    level: int = logging.INFO,
    error: BaseException | None = None,
    **values: object,
) -> None:
    """Log one event; `error` adds its traceback."""
    assert _RESERVED.isdisjoint(values), f"reserved names in {sorted(values)}"
    if logger.isEnabledFor(level):
        logger.log(level, sentence, exc_info=error, extra={_VALUES: values}, stacklevel=2)


def set_up_logs(
    form: LogFormat,
    level: LogLevel,
    *,
    context: dict[str, object],
    stream: TextIO | None = None,
    handler: logging.Handler | None = None,
) -> None:
    """Send all logs of the process to `handler` or `stream`, adding `context` to every line."""
    handler = handler or logging.StreamHandler(sys.stderr if stream is None else stream)
    maker = JsonFormatter if form is LogFormat.JSON else HumanFormatter
    handler.setFormatter(maker(context))
    root = logging.getLogger()
    root.handlers[:] = [handler]
    root.setLevel(_LEVELS[level])
    # Suppress asyncio's own debug lines.
    logging.getLogger("asyncio").setLevel(logging.WARNING)


class JsonFormatter(logging.Formatter):
    """One JSON object per line; line breaks inside values are escaped by JSON itself."""

    def __init__(self, context: dict[str, object]) -> None:
        super().__init__()
        self._context = context

    def format(self, record: logging.LogRecord) -> str:
        line: dict[str, object] = {
            "time": _time(record),
            "level": record.levelname.lower(),
            "logger": record.name,
            "event": record.getMessage(),
            **self._context,
            **getattr(record, _VALUES, {}),
        }
        if record.exc_info:
            line["traceback"] = self.formatException(record.exc_info)
        return json.dumps({name: _masked(value) for name, value in line.items()}, default=str)


class HumanFormatter(logging.Formatter):
    """`time LEVEL sentence key=value ...`; the traceback follows on its own lines."""

    def __init__(self, context: dict[str, object]) -> None:
        super().__init__()
        self._context = context

    def format(self, record: logging.LogRecord) -> str:
        values = {**self._context, **getattr(record, _VALUES, {})}
        words = [
            _time(record),
            f"{record.levelname:7}",
            visible(without_passwords(record.getMessage())),
            *(f"{key}={_shown(value)}" for key, value in values.items()),
        ]
        line = " ".join(words)
        if record.exc_info:
            traceback = without_passwords(self.formatException(record.exc_info))
            line += "\n" + visible(traceback, keep="\n\t")
        return line


def _time(record: logging.LogRecord) -> str:
    return datetime.fromtimestamp(record.created, UTC).isoformat(timespec="milliseconds")


def _masked(value: object) -> object:
    return without_passwords(str(value)) if isinstance(value, str | BaseException) else value


def _shown(value: object) -> str:
    text = visible(str(_masked(value)))
    return json.dumps(text) if " " in text or not text or '"' in text else text
