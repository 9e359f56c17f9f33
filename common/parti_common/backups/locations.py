"""Read, save and prune the backups at a location: a file or a directory, as a path or a URL.

A directory may hold the backups of several clusters, because a restored cluster has a new id, and
so has a cluster that came back empty by accident. Pruning therefore deletes only the backups of the
cluster that saves, and reading checks that the newest backup continues the other clusters.

All functions raise BackupError.
"""

from __future__ import annotations

import gzip
import re
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final, NamedTuple

from parti_common.backups.directories import Directory, DiskDirectory
from parti_common.extras import why_not_imported
from parti_common.formats import backups
from parti_common.formats.backups import Backup, BackupError, Summary

_SCHEME: Final = re.compile(r"([A-Za-z][A-Za-z0-9+]+)://(.*)", re.DOTALL)
_SCHEMES: Final = ("s3", "gs", "az")
_FILE_ENDINGS: Final = (".backup", ".gz")


class Location(NamedTuple):
    """A directory, and the name of a file in it or "" for the directory itself."""

    directory: Directory
    name: str

    def __str__(self) -> str:
        return self.directory.address(self.name)


class Found(NamedTuple):
    """A verified backup, and its path or URL."""

    address: str
    backup: Backup
    data: bytes  # the whole file, uncompressed
    # The last backup of another cluster in the same directory, if this backup does not continue it.
    displaced: tuple[str, Summary] | None = None

    @property
    def warning(self) -> str:
        """Why this may not be the backup that the user wants, or ""."""
        if self.displaced is None:
            return ""
        (address, other), own = self.displaced, self.backup.summary
        return (
            f"the newest backup, {self.address}, is of cluster {own.cluster_id} ({own.keys} keys),"
            f" which was not restored from {address}, the last backup of cluster"
            f" {other.cluster_id} ({other.keys} keys): name the file that you want, or move the"
            " other cluster's backups away"
        )

    @property
    def loses_keys(self) -> bool:
        """Whether the displaced backup holds more, as after a lost cluster came back empty."""
        return self.displaced is not None and self.displaced[1].keys > self.backup.summary.keys


def is_url(text: str) -> bool:
    """Return whether a location is a URL, of any scheme, instead of a path."""
    return _SCHEME.fullmatch(text) is not None


def locate(text: str) -> Location:
    """Parse a path or a URL. A URL names a file if it ends in .backup or .gz."""
    url = _SCHEME.fullmatch(text)
    if url is None:
        path = Path(text)
        with _failing(f"cannot use {path}"):
            if path.is_dir():
                return Location(DiskDirectory(path), "")
        return Location(DiskDirectory(path.parent), path.name)
    scheme = url[1].lower()
    bucket, _, key = url[2].partition("/")
    # These messages do not repeat the URL, which may hold a secret.
    if scheme not in _SCHEMES:
        raise BackupError(f"a backup's URL begins with s3://, gs:// or az://, not with {scheme}://")
    if "?" in url[2] or ":" in bucket or "@" in bucket or not bucket:
        raise BackupError(
            f"a backup's URL has the form {scheme}://BUCKET/PATH: give credentials and the endpoint"
            " in the provider's environment variables"
        )
    try:
        from parti_common.backups.buckets import BucketDirectory  # noqa: PLC0415 - an extra
    except ImportError as error:
        raise BackupError(f"{scheme}:// {why_not_imported('object-storage', error)}") from None
    prefix, _, name = key.rpartition("/") if key.endswith(_FILE_ENDINGS) else (key, "", "")
    return Location(BucketDirectory(scheme, bucket, re.sub("/+", "/", prefix).strip("/")), name)


def is_empty(text: str) -> bool:
    """Return whether a location is a directory that nothing was saved to.

    A location that cannot be listed is an error, and a missing file is not an empty directory: a
    cluster must not start empty because of a wrong password or a misspelt name.
    """
    if text.endswith(_FILE_ENDINGS):
        return False
    with _failing(f"cannot list {text}"):
        if not is_url(text):
            return not Path(text).is_file() and DiskDirectory(Path(text)).is_empty()
        return locate(text).directory.is_empty() and _as_file(text) is None


def read(text: str) -> Found:
    """Read and verify a file, or the newest backup of a directory.

    A damaged newest backup is an error: falling back to an older one would silently lose data.
    """
    location = locate(text)
    directory = location.directory
    if location.name:
        return _read_file(location)
    names = _backups_in(directory)
    if not names:
        if is_url(text) and (file := _as_file(text)):
            return _read_file(file)
        raise BackupError(f"the directory {location} has no file named parti-TIME.backup")
    found = _read_file(Location(directory, names[-1]))
    return found._replace(displaced=_displaced(directory, names[:-1], found.backup.summary))


def save(location: Location, summary: Summary, data: bytes | bytearray) -> Location:
    """Write a backup, and return where it is. In a directory, it is named after its time.

    A file whose name ends in .gz is compressed, so that gunzip accepts it.
    """
    directory, name = location
    if name.endswith(".gz"):
        data = gzip.compress(data, compresslevel=1)
    if not name:
        location = Location(directory, backups.file_name(summary))
        present = _summary(location)
        if present is not None and present.cluster_id != summary.cluster_id:
            raise BackupError(f"{location} is a backup of cluster {present.cluster_id}: try again")
    with _failing(f"cannot write {location}"):
        directory.write(location.name, data)
    return location


def prune(saved: Location, cluster_id: str, keep: int) -> int:
    """Delete all but `keep` backups of a cluster; return the number of other files that stay.

    `saved` stays even if other names have a later time.
    """
    directory = saved.directory
    others = [Location(directory, name) for name in _backups_in(directory) if name != saved.name]
    own = [one for one in others if (seen := _summary(one)) and seen.cluster_id == cluster_id]
    for one in own[::-1][keep - 1 :]:
        with _failing(f"cannot delete {one}"):
            directory.delete(one.name)
    return len(others) - len(own)


def _as_file(url: str) -> Location | None:
    """Return the backup with exactly this URL, if there is one although it has no ending."""
    parent, _, name = url.rpartition("/")
    if not name or parent.endswith("/"):
        return None
    location = Location(locate(f"{parent}/").directory, name)
    return location if _summary(location) else None


def _read_file(location: Location) -> Found:
    address = str(location)
    with _failing(f"cannot read {address}"), location.directory.open(location.name) as file:
        data = backups.read_file(file, address)
    return Found(address, backups.decode_backup(data, address), data)


def _backups_in(directory: Directory) -> list[str]:
    """Return the names of the backups, oldest first."""
    with _failing(f"cannot list {directory.address('')}"):
        return sorted(filter(backups.is_file_name, directory.names()))


def _summary(location: Location) -> Summary | None:
    """Return a file's unverified summary; None if it is missing, forbidden or no backup."""
    with _failing(f"cannot read {location}"):
        try:
            with location.directory.open(location.name, backups.HEAD_BYTES_MAX) as file:
                return backups.read_summary(file)
        except (FileNotFoundError, IsADirectoryError, PermissionError):
            return None


def _displaced(
    directory: Directory, older: list[str], newest: Summary
) -> tuple[str, Summary] | None:
    """Return the fullest of the other clusters' last backups that `newest` does not continue."""
    last: dict[str, tuple[str, Summary]] = {}
    for name in older:
        summary = _summary(Location(directory, name))
        if summary is not None and summary.cluster_id != newest.cluster_id:
            last[summary.cluster_id] = directory.address(name), summary
    displaced = (one for one in last.values() if not newest.was_restored_after(one[1]))
    return max(displaced, key=lambda one: one[1].keys, default=None)


@contextmanager
def _failing(what: str) -> Iterator[None]:
    try:
        yield
    except OSError as error:
        raise BackupError(f"{what}: {error.strerror or error}") from error
