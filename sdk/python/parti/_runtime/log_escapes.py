"""Escape control characters in the tracebacks that the SDK logs.

An application's exception often quotes a key or a payload, whose escape sequences a terminal would
obey. The application chooses the formatter, so a filter prepares the text that formatters reuse.
The record keeps its exception for handlers that report it.
"""

import logging
from typing import Final

from parti_common.text.escapes import visible

_LOGGERS: Final = ("client", "entities", "feeds", "items", "kv", "nats", "worker")


def _is_customized(name: str) -> bool:
    """Return whether a formatter of a logger writes tracebacks in its own way.

    It would skip that for a prepared text, and so show the secrets that it is there to remove.
    """
    logger: logging.Logger | None = logging.getLogger(name)
    formatters: list[type] = []
    while logger is not None:
        formatters += (type(handler.formatter) for handler in logger.handlers)
        logger = logger.parent if logger.propagate else None
    standard = logging.Formatter.formatException
    return any(getattr(one, "formatException", standard) is not standard for one in formatters)


def _escape_traceback(record: logging.LogRecord) -> bool:
    if record.exc_info:
        text = logging.Formatter().formatException(record.exc_info)
        if (escaped := visible(text, keep="\n\t")) != text and not _is_customized(record.name):
            record.exc_text = escaped
    return True


# A logger's filters do not see the records of its children.
for _name in _LOGGERS:
    logging.getLogger(f"parti.{_name}").addFilter(_escape_traceback)
