"""Files written so that they survive a power cut, and the mapping of their errors.

`StepHook` is called with the name of each point where a crash leaves a different state on disk.
In service it does nothing; the crash tests end the process or raise an error there.
"""

from __future__ import annotations

import errno
import fcntl
import os
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from parti_sidecar.storage.base import DiskFull, WriteFailed

StepHook = Callable[[str], None]

_NO_ROOM = (errno.ENOSPC, errno.EDQUOT)


def no_step(_name: str) -> None:
    """Do nothing at every step: the hook in service."""


@contextmanager
def os_errors(doing: str, but_not: type[OSError] | None = None) -> Iterator[None]:
    """Turn an `OSError` into `DiskFull` or the fatal `WriteFailed`."""
    try:
        yield
    except OSError as error:
        if but_not is not None and isinstance(error, but_not):
            raise
        kind = DiskFull if error.errno in _NO_ROOM else WriteFailed
        raise kind(f"{doing}: {error}") from error


def sync_data(descriptor: int) -> None:
    """Make the contents of an open file durable.

    macOS has no `fdatasync`, and its `fsync` leaves the data in the drive's cache.
    """
    if not hasattr(fcntl, "F_FULLFSYNC"):
        getattr(os, "fdatasync", os.fsync)(descriptor)
        return
    try:
        fcntl.fcntl(descriptor, fcntl.F_FULLFSYNC)
    except OSError as error:
        if error.errno != errno.ENOTSUP:
            raise
        os.fsync(descriptor)  # a network file system offers nothing stronger


def sync_dir(directory: Path) -> None:
    """Make created, renamed and removed names in the directory durable."""
    descriptor = os.open(directory, os.O_RDONLY | os.O_DIRECTORY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)


def sync_parents(directory: Path) -> None:
    """Make the names that lead to the directory durable, up to the root of its volume."""
    directory = directory.resolve()
    while not directory.is_mount():
        directory = directory.parent
        # Where the names may not be read, somebody else has made them.
        with suppress(PermissionError):
            sync_dir(directory)


def sync_existing_files(directory: Path) -> None:
    """Make durable what is in the directory: a killed process may have left it to the kernel only.

    What has been read from here is promised to others. So it is read from the disk itself: pages
    that could not be written in the past count as clean, and would be taken for what is there.
    """
    for path in directory.iterdir():
        # A copy that root made, say. Files of ours are opened in a moment, and complained of there.
        with suppress(PermissionError):
            if path.is_file():
                _sync_and_forget(path)
    sync_dir(directory)


def _sync_and_forget(path: Path) -> None:
    descriptor = os.open(path, os.O_RDONLY)
    try:
        sync_data(descriptor)
        if hasattr(os, "posix_fadvise"):  # macOS cannot drop cached pages
            os.posix_fadvise(descriptor, 0, 0, os.POSIX_FADV_DONTNEED)
    finally:
        os.close(descriptor)


def write_synced(path: Path, data: bytes) -> None:
    """Create or replace the file's contents, durably; its name is durable after `sync_dir`."""
    descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600)
    try:
        write_at(descriptor, data, 0)
        sync_data(descriptor)
    finally:
        os.close(descriptor)


def write_at(descriptor: int, data: bytes, offset: int) -> None:
    """Write all of the data at the offset (one system call may write less)."""
    view = memoryview(data)
    while view:
        written = os.pwrite(descriptor, view, offset)
        view = view[written:]
        offset += written
