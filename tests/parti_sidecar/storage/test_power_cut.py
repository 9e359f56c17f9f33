"""The state that a start has loaded must survive a power cut, because peers rely on it at once.

A killed process leaves pages and names that exist only in the kernel's cache. The next start reads
them and bases its witness, votes and answers on them. The disk model here keeps a file's contents
as of its last sync, and a name once its directory was synced.
"""

import errno
import os
import shutil
from pathlib import Path

import pytest

from parti_raft.types import MemberId
from parti_sidecar.storage.files import sync_existing_files
from parti_sidecar.storage.sqlite import SqliteStorage
from tests.parti_sidecar.storage.crash_scenario import scenario
from tests.parti_sidecar.storage.helpers import reload

NEWCOMER = MemberId(3)  # the id of a process that starts in a blank directory


class Disk:
    """Models what a power cut would leave of a directory, starting from the files in `durable`."""

    def __init__(self, folder: Path, durable: Path | None) -> None:
        self._folder = folder
        self._contents: dict[int, bytes] = {}  # by inode
        self._names: dict[str, int] = {}
        for path in () if durable is None else durable.iterdir():
            if (folder / path.name).exists():
                inode = (folder / path.name).stat().st_ino
                self._contents[inode] = path.read_bytes()
                self._names[path.name] = inode

    def sync(self, descriptor: int) -> None:
        """Stands in for `fsync` and `fdatasync`."""
        inode = os.fstat(descriptor).st_ino
        names = {path.name: path.stat().st_ino for path in self._folder.iterdir()}
        if inode == self._folder.stat().st_ino:
            self._names = names
        for name, each in names.items():
            if each == inode:
                self._contents[inode] = (self._folder / name).read_bytes()

    def copy_after_a_power_cut(self, to: Path) -> None:
        to.mkdir()
        for name, inode in self._names.items():
            (to / name).write_bytes(self._contents.get(inode, b""))


def killed_at_each_step(folder: Path) -> list[tuple[str, Path, Path | None]]:
    """Return, for each step, the directory as the kernel has it and its acknowledged state."""
    data_dir = folder / "data"
    found: list[tuple[str, Path, Path | None]] = []
    durable: list[Path | None] = [None]

    def killed(step: str) -> None:
        left = folder / f"killed-{len(found)}"
        shutil.copytree(data_dir, left)
        found.append((step, left, durable[-1]))

    def acknowledged(_: bytes) -> None:
        durable.append(folder / f"durable-{len(durable)}")
        shutil.copytree(data_dir, folder / f"durable-{len(durable) - 1}")

    scenario(data_dir, killed, acknowledged)
    return found


@pytest.mark.slow
def test_loaded_state_survives_a_power_cut(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    for at, (step, left, durable) in enumerate(killed_at_each_step(tmp_path)):
        disk = Disk(left, durable)
        cut = tmp_path / f"cut-{at}"
        with monkeypatch.context() as patched:
            patched.setattr(os, "fsync", disk.sync)
            patched.setattr(os, "fdatasync", disk.sync)
            storage = SqliteStorage(left, NEWCOMER, free_space_floor_bytes=0)
            found = storage.load()
            disk.copy_after_a_power_cut(cut)
        storage.close()
        assert reload(cut) == found, f"killed at step {at} ({step}), started, then without power"


def test_existing_files_are_synced_and_dropped_from_the_page_cache(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """After a failed sync, the kernel keeps unwritten pages and reports success on the next one."""
    done: list[tuple[str, int]] = []

    def forget(descriptor: int, _offset: int, _length: int, advice: int) -> None:
        assert advice == os.POSIX_FADV_DONTNEED
        done.append(("forgotten", os.fstat(descriptor).st_ino))

    def sync(descriptor: int) -> None:
        done.append(("synced", os.fstat(descriptor).st_ino))

    (tmp_path / "member.db").write_bytes(b"found")
    inode = (tmp_path / "member.db").stat().st_ino
    monkeypatch.setattr(os, "posix_fadvise", forget)
    monkeypatch.setattr(os, "fdatasync", sync)
    sync_existing_files(tmp_path)
    assert done == [("synced", inode), ("forgotten", inode)]


def test_an_unreadable_foreign_file_does_not_block_the_start(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Root left a copy of the database, and the sidecar runs as another user."""
    SqliteStorage(tmp_path, NEWCOMER).close()
    (tmp_path / "copy.db").touch()
    really_open = os.open

    def open_unprivileged(path: str | Path, *details: int) -> int:
        if Path(path).name == "copy.db":
            raise PermissionError(errno.EACCES, "Permission denied", str(path))
        return really_open(path, *details)

    monkeypatch.setattr(os, "open", open_unprivileged)
    storage = SqliteStorage(tmp_path, NEWCOMER)
    assert storage.load().identity.member_id == NEWCOMER
    storage.close()


def test_parent_directories_are_synced_before_a_new_member_is_complete(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    done: list[str | int] = []
    really_sync = os.fsync

    def sync(descriptor: int) -> None:
        really_sync(descriptor)
        done.append(os.fstat(descriptor).st_ino)

    monkeypatch.setattr(os, "fsync", sync)
    data_dir = tmp_path / "new" / "data"
    SqliteStorage(data_dir, NEWCOMER, step_hook=done.append).close()
    named = done.index("member-named")
    for folder in (tmp_path, tmp_path / "new", data_dir):
        assert folder.stat().st_ino in done[:named], folder
