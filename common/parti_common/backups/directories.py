"""The operations on a directory of backups, and their implementation for a disk."""

import os
import secrets
import sys
from functools import partial
from pathlib import Path
from typing import BinaryIO, Protocol

# Backups may hold secrets, so only the owner and the group, for shared volumes, may read them.
_FILE_MODE = 0o640


class Directory(Protocol):
    """A directory on a disk, or a prefix in a bucket. Its operations raise OSError."""

    def address(self, name: str) -> str:
        """Return the path or URL of a file."""

    def names(self) -> list[str]:
        """Return the names of the files directly inside."""

    def misplaced_at(self, name: str) -> str:
        """Return the URL at which a wrong endpoint has stored a file, or "" if none is known."""

    def size_bytes(self, name: str) -> int:
        """Return the size of a file that `names` has returned, even if it cannot be read."""

    def label(self, name: str) -> str:
        """Return the text that `write` has attached to a file, or "" if there is none."""

    def is_empty(self) -> bool:
        """Return whether there is no data inside, at any depth."""

    def open(self, name: str, bytes_max: int | None = None) -> BinaryIO:
        """Open a file for reading. With `bytes_max`, only its beginning need be readable."""

    def write(self, name: str, data: bytes | bytearray, label: str) -> None:
        """Create or replace a file, atomically and durably. A bucket also keeps its label."""

    def delete(self, name: str) -> None:
        """Delete a file if it exists."""


class DiskDirectory:
    """Implements `Directory` for a path."""

    def __init__(self, path: Path) -> None:
        self._path = path

    def address(self, name: str) -> str:
        return str(self._path / name)

    def names(self) -> list[str]:
        return [path.name for path in self._path.iterdir()]

    def misplaced_at(self, name: str) -> str:  # noqa: ARG002
        return ""

    def size_bytes(self, name: str) -> int:
        return (self._path / name).stat().st_size

    def label(self, name: str) -> str:  # noqa: ARG002
        return ""

    def is_empty(self) -> bool:
        """Return whether there is no data inside.

        A directory that its parent lacks is empty: the first backup creates it. A missing parent
        or a broken link is an error, because the volume may not be mounted.
        """
        try:
            self._path.lstat()
        except FileNotFoundError:
            if self._path.parent.is_dir():
                return True
        # Hidden files are the drafts of interrupted backups, or belong to the file system.
        return all(name.startswith(".") or name == "lost+found" for name in self.names())

    def open(self, name: str, bytes_max: int | None = None) -> BinaryIO:  # noqa: ARG002
        return (self._path / name).open("rb")

    def write(self, name: str, data: bytes | bytearray, label: str) -> None:  # noqa: ARG002
        """Write the file atomically and durably; a pipe or a device is written directly."""
        path = self._path / name
        if path.exists() and not path.is_file():
            path.write_bytes(data)
            return
        path = path.resolve()
        draft = path.with_name(f".parti-{secrets.token_hex(8)}.tmp")
        try:
            with open(draft, "xb", opener=partial(os.open, mode=_FILE_MODE)) as file:
                file.write(data)
                file.flush()
                os.fsync(file.fileno())
            draft.replace(path)
        finally:
            draft.unlink(missing_ok=True)
        if sys.platform != "win32":  # Windows cannot open a directory
            directory = os.open(path.parent, os.O_RDONLY)
            try:
                os.fsync(directory)
            finally:
                os.close(directory)

    def delete(self, name: str) -> None:
        (self._path / name).unlink(missing_ok=True)
