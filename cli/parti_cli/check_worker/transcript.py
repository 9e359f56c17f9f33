"""The last frames and events of a check, as short lines for the report of a failure."""

import time
from collections import deque
from dataclasses import dataclass
from typing import Any, Final

from google.protobuf.descriptor import FieldDescriptor
from google.protobuf.message import Message

from parti_common.clocks import lease_clock_ms
from parti_proto import app_pb2, errors_pb2

__all__ = ["SIDECAR", "WORKER", "Line", "Transcript"]

SIDECAR: Final = "sidecar"
WORKER: Final = "worker"
_LINES_MAX: Final = 14
_ELEMENTS_MAX: Final = 3
_CHARACTERS_MAX: Final = 60
_BYTES_MAX: Final = 40
# These parts come all the time, and would push the others out of the report.
_ROUTINE: Final = frozenset(
    {"load", "busy", "health", "entity_counts", "feed_counts", "timeout_ms"}
)


@dataclass(frozen=True, slots=True)
class Line:
    """What one side did, `at_s` after the check began."""

    at_s: float
    side: str
    text: str


class Transcript:
    """Keeps the last lines. Of leases that follow each other, it keeps only the newest."""

    def __init__(self) -> None:
        self.lines: deque[Line] = deque(maxlen=_LINES_MAX)
        self._began_s = time.monotonic()
        self._ends_with_lease = False

    def clear(self) -> None:
        self.lines.clear()
        self._began_s, self._ends_with_lease = time.monotonic(), False

    def note(self, side: str, text: str) -> None:
        self.lines.append(Line(round(time.monotonic() - self._began_s, 3), side, text))
        self._ends_with_lease = False

    def frame(self, side: str, frame: Message) -> None:
        is_lease = [field.name for field, _ in frame.ListFields()] == ["lease"]
        if is_lease and self._ends_with_lease:
            self.lines.pop()
        if text := _fields(frame):
            self.note(side, text)
            self._ends_with_lease = is_lease


def _fields(message: Message) -> str:
    if isinstance(message, app_pb2.Lease):
        left_ms = message.until_boottime_ms - lease_clock_ms()
        return f"ends in {left_ms} ms" if left_ms > 0 else f"ended {-left_ms} ms ago"
    if isinstance(message, app_pb2.Welcome):
        return "..."
    shown: list[tuple[Any, Any]] = [
        (field, value) for field, value in message.ListFields() if field.name not in _ROUTINE
    ]
    # Protobuf omits a zero, but these zeros have a meaning.
    for field in message.DESCRIPTOR.fields:
        value = getattr(message, field.name)
        if field.name in ("partition", "position", "executed") and value == 0:
            shown.append((field, value))
    shown.sort(key=lambda pair: pair[0].number)
    return ", ".join(f"{field.name}: {_value(field, value)}" for field, value in shown)


def _value(field: FieldDescriptor, value: Any) -> str:
    if isinstance(value, Message):
        return "{" + _fields(value) + "}"
    if isinstance(value, bytes):
        return f"({len(value)} bytes)" if len(value) > _BYTES_MAX else repr(value)[1:]
    if isinstance(value, str):
        return repr(value[:_CHARACTERS_MAX]) + ("..." if len(value) > _CHARACTERS_MAX else "")
    if isinstance(value, int | float):
        for enum, prefix in ((errors_pb2.Reason, "REASON_"), (errors_pb2.Executed, "EXECUTED_")):
            if field.enum_type is enum.DESCRIPTOR and value in enum.values():
                return str(enum.Name(int(value))).removeprefix(prefix)
        return str(value).lower()
    elements = [_value(field, each) for each in list(value)[:_ELEMENTS_MAX]]
    rest = f", ... ({len(value)} in all)" if len(value) > _ELEMENTS_MAX else ""
    return "[" + ", ".join(elements) + rest + "]"
