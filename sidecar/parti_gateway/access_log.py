"""The access log: one line for each request, in the format of the process's other log lines.

Lines are written in batches and bypass `logging`, which would cost half as much as a request.
A line has neither the query nor any header, because a key in them may be a credential.
"""

import re
import time
from collections.abc import Callable
from datetime import UTC, datetime
from typing import Final

import msgspec

PATH_BYTES_MAX: Final = 1_000  # so that a line fits into one atomic write to a pipe
CLIENT_LEFT: Final = 499  # the status of a request that ended before any response, as in nginx

_UNSAFE: Final = re.compile(rb"[^!#-\[\]-~]")  # all but printable ASCII without space, " and \
_encode: Final = msgspec.json.Encoder().encode


class Entry:
    """What is known of one running request. A request without a key has no partition."""

    __slots__ = (
        "began_ms",
        "client",
        "method",
        "owner",
        "partition",
        "reason",
        "sent_bytes",
        "status",
        "target",
    )

    def __init__(self, client: bytes, method: bytes, target: bytes, began_ms: int) -> None:
        self.client = client
        self.method = method
        self.target = target
        self.began_ms = began_ms
        self.status: int | str = CLIENT_LEFT
        self.sent_bytes = 0
        self.partition: int | None = None
        self.owner = self.reason = ""


class AccessLog:
    """Collects lines until `flush`. `write` must not block, and returns False if it drops them."""

    def __init__(self, write: Callable[[bytes], bool], member: str, *, as_json: bool) -> None:
        self._write = write
        self._member = member
        self._as_json = as_json
        self._lines: list[bytes] = []
        self._time, self._time_at_ms = "", -1

    def begin(self, client: bytes, method: bytes, target: bytes, now_ms: int) -> Entry:
        """Return the entry of a new request, which the caller completes and passes to `end`."""
        return Entry(client, method, target.partition(b"?")[0][:PATH_BYTES_MAX], now_ms)

    def end(self, entry: Entry, now_ms: int) -> None:
        """Add the line of a request that has ended."""
        if now_ms != self._time_at_ms:
            moment = datetime.fromtimestamp(time.time(), UTC)
            self._time, self._time_at_ms = moment.isoformat(timespec="milliseconds"), now_ms
        path = entry.target
        if _UNSAFE.search(path):
            path = _UNSAFE.sub(lambda found: b"%%%02X" % found[0][0], path)
        if self._as_json:
            self._lines.append(self._json_line(entry, path.decode(), now_ms - entry.began_ms))
        else:
            self._lines.append(self._line_for_people(entry, path.decode(), now_ms - entry.began_ms))

    def _json_line(self, entry: Entry, path: str, duration_ms: int) -> bytes:
        line: dict[str, object] = {
            "time": self._time,
            "level": "info",
            "logger": __name__,
            "event": "request",
            "member": self._member,
            "client": entry.client.decode(),
            "method": entry.method.decode(),
            "path": path,
            "status": entry.status,
            "bytes": entry.sent_bytes,
            "duration_ms": duration_ms,
            "partition": entry.partition,
            "owner": entry.owner,
            "reason": entry.reason,
        }
        return _encode(line)

    def _line_for_people(self, entry: Entry, path: str, duration_ms: int) -> bytes:
        routed = f" partition={entry.partition} owner={entry.owner}" if entry.owner else ""
        reason = f" reason={entry.reason}" if entry.reason else ""
        return (
            f"{self._time} INFO    request member={self._member} client={entry.client.decode()} "
            f"method={entry.method.decode()} path={path} status={entry.status} "
            f"bytes={entry.sent_bytes} duration_ms={duration_ms}{routed}{reason}"
        ).encode()

    def flush(self) -> int:
        """Write the collected lines; return how many were dropped."""
        lines, self._lines = self._lines, []
        return 0 if not lines or self._write(b"\n".join(lines) + b"\n") else len(lines)
