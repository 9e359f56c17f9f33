"""Read, save and prune the backups at a location: a file or a directory, as a path or a URL.

A directory may hold the backups of several clusters, because a restored cluster has a new id, and
so has a cluster that came back empty by accident. Pruning therefore deletes only the backups of the
cluster that saves, and reading checks that the newest backup continues the other clusters.

A file that cannot be read, such as an archived one, never counts as absent. In a bucket, each
backup carries its summary as a label, which identifies it even then.

All functions raise BackupError.
"""

import gzip
import re
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final, NamedTuple

import msgspec

from parti_common.backups.directories import Directory, DiskDirectory
from parti_common.backups.variables import NOT_IN_URL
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


class Unidentified(NamedTuple):
    """A file that exists, and of which it is not known whose backup it is."""

    location: Location
    cause: str

    def __str__(self) -> str:
        return f"{self.location} {self.cause}"


class Found(NamedTuple):
    """A verified backup, and its path or URL."""

    address: str
    backup: Backup
    data: bytes  # the whole file, uncompressed
    # The last backup of another cluster in the same directory, if this backup does not continue it.
    displaced: tuple[str, Summary] | None = None
    unidentified: Unidentified | None = None  # an older file that may be such a backup

    @property
    def warning(self) -> str:
        """Why this may not be the backup that the user wants, or "". A restore refuses then."""
        own, doubts = self.backup.summary, []
        if self.displaced is not None:
            address, other = self.displaced
            doubts.append(
                f"which was not restored from {address}, the last backup of cluster"
                f" {other.cluster_id} ({other.keys} keys)"
            )
        if self.unidentified is not None:
            doubts.append(f"but another cluster may have saved more, and {self.unidentified}")
        if not doubts:
            return ""
        return (
            f"the newest backup, {self.address}, is of cluster {own.cluster_id} ({own.keys} keys),"
            f" {', '.join(doubts)}: name the file that you want, or move the other backups away"
        )


class Pruned(NamedTuple):
    """The files that pruning has left alone."""

    foreign: int  # the number of other clusters' backups
    unidentified: list[Unidentified]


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
    if found := NOT_IN_URL.search(bucket):
        raise BackupError(f"the bucket's name has the character {found[0]!a}: give its real name")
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
    location = locate(text)
    if location.name.endswith(_FILE_ENDINGS):
        return False
    with _failing(f"cannot list {text}"):
        if not is_url(text):
            return not Path(text).is_file() and DiskDirectory(Path(text)).is_empty()
        return location.directory.is_empty() and _as_file(text) is None


def newest_in(text: str) -> str:
    """Return the address of a directory's newest backup, or "" if it has none.

    A directory that cannot be listed is an error, even if the key may only write.
    """
    directory = locate(text).directory if is_url(text) else DiskDirectory(Path(text))
    with _failing(f"cannot list {text}"):
        names = [] if directory.is_empty() else directory.names()
    newest = max(filter(backups.is_file_name, names), default="")
    return newest and directory.address(newest)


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
    return _compared(found, [Location(directory, name) for name in names[:-1]])


def save(location: Location, summary: Summary, data: bytes | bytearray) -> Location:
    """Write a backup, and return where it is. In a directory, it is named after its time.

    A file whose name ends in .gz is compressed, so that gunzip accepts it.
    """
    directory, name = location
    if name.endswith(".gz"):
        data = gzip.compress(data, compresslevel=1)
    if not name:
        location = Location(directory, backups.file_name(summary))
        present = _identify(location) if _exists(location) else None
        if isinstance(present, Unidentified):
            raise BackupError(f"{present}, so it is not replaced: try again, or delete it")
        if present is not None and present.cluster_id != summary.cluster_id:
            raise BackupError(f"{location} is a backup of cluster {present.cluster_id}: try again")
    label = msgspec.json.encode(msgspec.structs.replace(summary, policy={})).hex()
    with _failing(f"cannot write {location}"):
        directory.write(location.name, data, label)
    return location


def check_listed(saved: Location) -> str:
    """Return why a restore from a new backup's directory would not find it now, or "".

    Raise only if the backup has turned up elsewhere, because some services list a new object after
    a delay. A key that may only write cannot check, and gets "".
    """
    directory, name = saved
    try:
        if name in directory.names():
            return ""
    except PermissionError:
        return ""
    except OSError as error:
        return f"cannot list {directory.address('')}: {error.strerror or error}"
    if address := directory.misplaced_at(name):
        raise BackupError(
            f"the server has stored it as {address}, where a restore would not find it. With"
            " virtual-hosted requests, the endpoint must include the bucket"
        )
    return "its directory does not list it. Check the endpoint, and any proxy that caches listings"


def prune(saved: Location, cluster_id: str, keep: int) -> Pruned:
    """Delete all but `keep` listed backups of a cluster.

    `saved` stays even if other names have a later time. It counts only if it is listed, because a
    restore would otherwise find no backup at all with `keep=1`.
    """
    directory = saved.directory
    names = _backups_in(directory)
    others = [Location(directory, name) for name in names if name != saved.name]
    seen = {one: _identify(one) for one in others}
    clusters = {one: it.cluster_id for one, it in seen.items() if isinstance(it, Summary)}
    own = [one for one in clusters if clusters[one] == cluster_id]
    others_kept = keep - 1 if saved.name in names else keep
    for one in own[::-1][others_kept:]:
        with _failing(f"cannot delete {one}"):
            directory.delete(one.name)
    return Pruned(
        len(clusters) - len(own), [it for it in seen.values() if isinstance(it, Unidentified)]
    )


def _as_file(url: str) -> Location | None:
    """Return the object with exactly this URL, if there is one although it has no ending."""
    scheme, _, path = url.partition("://")
    parent, _, name = path.rpartition("/")
    if not parent or not name:
        return None
    location = Location(locate(f"{scheme}://{parent}/").directory, name)
    return location if _exists(location) else None


def _exists(location: Location) -> bool:
    """Return whether a file exists and has content. Azure represents a folder by an empty one.

    S3 refuses the request for a missing file too, unless the key may list the directory. A key that
    may do neither is confined to writing, or to the directories below. It cannot reach the file.
    With such a key, two clusters that save in the same second replace each other's backup.
    """
    directory, name = location
    try:
        with directory.open(name, 1) as file:
            return bool(file.read(1))
    except FileNotFoundError:
        return False
    except OSError as error:
        is_forbidden = isinstance(error, PermissionError)
    with _failing(f"cannot list {directory.address('')}"):
        try:
            return name in directory.names() and directory.size_bytes(name) > 0
        except PermissionError:
            if is_forbidden:
                return False
            raise


def _read_file(location: Location) -> Found:
    address = str(location)
    with _failing(f"cannot read {address}"), location.directory.open(location.name) as file:
        data = backups.read_file(file, address)
    return Found(address, backups.decode_backup(data, address), data)


def _backups_in(directory: Directory) -> list[str]:
    """Return the names of the backups, oldest first."""
    with _failing(f"cannot list {directory.address('')}"):
        return sorted(filter(backups.is_file_name, directory.names()))


def _identify(location: Location) -> Summary | Unidentified | None:
    """Return a file's unverified summary, or why it has none; None if the file is absent."""
    directory, name = location
    try:
        with directory.open(name, backups.HEAD_BYTES_MAX) as file:
            return backups.read_summary(file) or Unidentified(location, "is damaged or no backup")
    except FileNotFoundError:
        return None
    except OSError as error:
        unreadable = Unidentified(location, f"cannot be read ({error.strerror or error})")
    with suppress(OSError, ValueError, msgspec.DecodeError):
        return msgspec.json.decode(bytes.fromhex(directory.label(name)), type=Summary)
    return unreadable


def _compared(found: Found, older: list[Location]) -> Found:
    """Add the fullest of the other clusters' last backups that `found` does not continue."""
    newest = found.backup.summary
    last: dict[str, tuple[str, Summary]] = {}
    unidentified = None
    for location in older:
        seen = _identify(location)
        if isinstance(seen, Summary) and seen.cluster_id != newest.cluster_id:
            last[seen.cluster_id] = str(location), seen
        is_continued = newest.was_restored_after(backups.unix_ms_in(location.name))
        if isinstance(seen, Unidentified) and not is_continued:
            unidentified = seen
    displaced = [
        one for one in last.values() if not newest.was_restored_after(one[1].taken_unix_ms)
    ]
    return found._replace(
        displaced=max(displaced, key=lambda one: one[1].keys, default=None),
        unidentified=unidentified,
    )


@contextmanager
def _failing(what: str) -> Iterator[None]:
    try:
        yield
    except OSError as error:
        raise BackupError(f"{what}: {error.strerror or error}") from error
