"""The backup file, which sidecars write and restore and the CLI verifies.

A file has four parts: a header with the format version, a JSON summary, the state, and a trailer
with the SHA-256 of all that precedes it. Only sidecars decode the state.
"""

from __future__ import annotations

import hashlib
import re
from collections.abc import Iterable, Iterator
from datetime import UTC, datetime
from itertools import chain
from pathlib import Path
from struct import Struct
from typing import Any, Final, NamedTuple

import msgspec

FORMAT: Final = 1
SAVE_S_MAX: Final = 600  # the time limit for transferring one backup

_BEGIN: Final = b"parti backup\r\n\0"
_END: Final = b"\0end of backup\n"
_HEADER: Final = Struct(f"<{len(_BEGIN)}sHI")  # mark, format, length of the summary
_TRAILER: Final = Struct(f"<32s{len(_END)}s")  # checksum, mark
_NAME: Final = re.compile(r"parti-[0-9]{8}T[0-9]{6}Z\.backup")


class BackupError(ValueError):
    """A backup cannot be read. The message names the cause."""


class Summary(msgspec.Struct, frozen=True):
    """Describes the saved state."""

    cluster_id: str
    taken_unix_ms: int
    version: str  # the version of the sidecar that wrote the file
    level: int
    partitions: int
    keys: int  # the number of keys, including items and feed positions
    items: int
    feed_positions: int
    store_bytes: int  # the store's size, as it counts against `kv_bytes_max`
    revision: int  # the store's revision; no lock token is higher
    highest_epoch: int
    policy: dict[str, Any]

    @property
    def taken(self) -> datetime:
        """The time of the backup, in UTC."""
        return datetime.fromtimestamp(self.taken_unix_ms // 1000, UTC)


class Backup(NamedTuple):
    """The content of a verified file."""

    summary: Summary
    state: memoryview


def encode_backup(summary: Summary, state: Iterable[bytes]) -> Iterator[bytes]:
    """Yield the file in pieces, consuming the chunks of `state` lazily."""
    described = msgspec.json.encode(summary)
    checksum = hashlib.sha256()
    for piece in chain((_HEADER.pack(_BEGIN, FORMAT, len(described)) + described,), state):
        checksum.update(piece)
        yield piece
    yield _TRAILER.pack(checksum.digest(), _END)


def decode_backup(data: bytes | bytearray, name: str) -> Backup:
    """Verify a whole file and return its content. Raises BackupError, which mentions `name`."""
    if not _BEGIN.startswith(data[: len(_BEGIN)]):
        raise BackupError(
            f"{name} is not a parti backup, or it was compressed or converted to text"
        )
    truncated = f"{name} is truncated: its {len(data)} bytes do not end with a backup's trailer"
    if len(data) < _HEADER.size + _TRAILER.size:
        raise BackupError(truncated)
    _, version, summary_bytes = _HEADER.unpack_from(data)
    if version > FORMAT:
        raise BackupError(
            f"{name} has format {version}, but this version reads {FORMAT}: use a newer parti"
        )
    content = memoryview(data)[: -_TRAILER.size]
    checksum, end = _TRAILER.unpack_from(data, len(content))
    if end != _END:
        raise BackupError(truncated)
    if hashlib.sha256(content).digest() != checksum:
        raise BackupError(f"{name} is damaged: its checksum does not match its content")
    state_at = _HEADER.size + summary_bytes
    try:
        summary = msgspec.json.decode(content[_HEADER.size : state_at], type=Summary)
    except msgspec.DecodeError as error:
        raise BackupError(f"{name} is damaged: its summary is invalid: {error}") from error
    return Backup(summary, content[state_at:])


def read_backup(path: Path) -> tuple[Path, Backup]:
    """Read and verify a file, or the newest backup of a directory. Raises BackupError.

    A damaged newest backup is an error: falling back to an older one would silently lose data.
    """
    try:
        if path.is_dir():
            found = backups_in(path)
            if not found:
                raise BackupError(f"the directory {path} has no file named parti-TIME.backup")
            path = found[-1]
        with path.open("rb") as file:
            # Check the first bytes before reading on: a file that is not a backup may be huge.
            foreign = not _BEGIN.startswith(file.peek()[: len(_BEGIN)])
            data = file.read(len(_BEGIN) if foreign else -1)
    except OSError as error:
        raise BackupError(f"cannot read {path}: {error.strerror}") from error
    return path, decode_backup(data, str(path))


def file_name(summary: Summary) -> str:
    """Return the name of a backup within a directory of backups; such names sort by time."""
    return f"parti-{summary.taken:%Y%m%dT%H%M%SZ}.backup"


def backups_in(directory: Path) -> list[Path]:
    """Return the files that are named as by `file_name`, oldest first. Raises OSError."""
    return sorted(path for path in directory.iterdir() if _NAME.fullmatch(path.name))
