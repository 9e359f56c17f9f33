"""Files written so that they survive a power cut, and the mapping of their errors.

`StepHook` is called with the name of each point where a crash leaves a different state on disk.
In service it does nothing; the crash tests end the process or raise an error there.
"""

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
    """Do nothing; the `StepHook` used in production."""


@contextmanager
def os_errors(doing: str, but_not: type[OSError] | None = None) -> Iterator[None]:
    """Turn an `OSError` into `DiskFull` or the fatal `WriteFailed`."""
    try:
        yield
    except OSError as error:
        if but_not is not None and isinstance(error, but_not):
            raise
        raise storage_error(doing, error) from error


def storage_error(doing: str, error: OSError) -> DiskFull | WriteFailed:
    """Return the error that `os_errors` raises, for code that runs in every commit."""
    kind = DiskFull if error.errno in _NO_ROOM else WriteFailed
    return kind(f"{doing}: {error}")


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
    """Sync all parent directories up to the mount point, so that the path to it is durable."""
    directory = directory.resolve()
    while not directory.is_mount():
        directory = directory.parent
        # An unreadable parent was not created by this process.
        with suppress(PermissionError):
            sync_dir(directory)


def sync_existing_files(directory: Path) -> None:
    """Sync the directory's files, which a killed process may have left only in the page cache.

    Their cached pages are then dropped, so that loading reads the disk itself. The kernel marks
    pages as clean even after a failed write, and the member must not acknowledge such data.
    """
    for path in directory.iterdir():
        # For example, a copy made by root. An unreadable member file fails later, when it is
        # opened.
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
