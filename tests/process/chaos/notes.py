"""Compact notes of a worker: 32 bytes when a message enters the handler, 32 when it leaves.

This is the binary form of `tests.process.recorder`, for millions of messages. Notes are written
unbuffered before the handler continues, so kill -9 loses none. They use the lease clock, which all
processes of the machine share. Each file belongs to one process and is append-only, so a reader can
resume where it stopped.
"""

import os
import struct
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Final, NamedTuple

from tests.process.recorder import boottime_ns

SUFFIX: Final = ".stays"
_ENTER: Final = 1
_EXIT: Final = 2
_NOTE: Final = struct.Struct("<BxHIQQQ")  # kind, partition, call, epoch, message, time
_PAYLOAD: Final = struct.Struct("<QI")


class HandlerCall(NamedTuple):
    """One call of a handler; `exit_ns` is 0 if no exit was recorded."""

    enter_ns: int
    partition: int
    epoch: int
    message: int
    exit_ns: int
    worker: str  # MEMBER-PID


def payload_of(message: int, sleep_ms: int) -> bytes:
    """Encode a payload: the message id, and how long the handler should sleep."""
    return _PAYLOAD.pack(message, sleep_ms)


def read_payload(payload: bytes) -> tuple[int, int]:
    """Decode a payload into (message id, sleep in ms)."""
    message, sleep_ms = _PAYLOAD.unpack(payload)
    return message, sleep_ms


class NoteWriter:
    """Writes the notes of this process."""

    def __init__(self, folder: Path, member: str) -> None:
        path = folder / f"{member}-{os.getpid()}{SUFFIX}"
        self._file = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_APPEND)
        self._count = 0

    @contextmanager
    def inside(self, partition: int, epoch: int, message: int) -> Iterator[None]:
        """Note entry and exit around the block."""
        self._count += 1
        number = self._count
        self._note(_ENTER, partition, number, epoch, message)
        try:
            yield
        finally:
            self._note(_EXIT, partition, number, epoch, message)

    def _note(self, kind: int, partition: int, number: int, epoch: int, message: int) -> None:
        note = _NOTE.pack(kind, partition, number, epoch, message, boottime_ns())
        os.write(self._file, note)


@dataclass(slots=True)
class _File:
    offset: int
    inside: dict[int, HandlerCall]


class NoteReader:
    """Incrementally reads all note files of a folder."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._files: dict[Path, _File] = {}

    def read(self) -> list[HandlerCall]:
        """Return the handler calls recorded since the last read, ordered by entry time.

        A call that is still open is returned with `exit_ns` 0, and is not returned again.
        """
        calls: list[HandlerCall] = []
        for path in sorted(self._folder.glob(f"*{SUFFIX}")):
            calls += self._read_file(path)
        calls.sort()
        return calls

    def _read_file(self, path: Path) -> Iterator[HandlerCall]:
        known = self._files.setdefault(path, _File(0, {}))
        with path.open("rb") as notes:
            notes.seek(known.offset)
            data = notes.read()
        whole = len(data) - len(data) % _NOTE.size  # a note may be cut short by kill -9
        known.offset += whole
        worker, inside = path.stem, known.inside
        for kind, partition, number, epoch, message, at_ns in _NOTE.iter_unpack(data[:whole]):
            if kind == _ENTER:
                inside[number] = HandlerCall(at_ns, partition, epoch, message, 0, worker)
            elif number in inside:
                yield inside.pop(number)._replace(exit_ns=at_ns)
        yield from inside.values()
        inside.clear()
