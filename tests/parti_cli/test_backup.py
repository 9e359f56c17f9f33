"""`parti backup` against a fake sidecar, and the checks of the file format."""

from __future__ import annotations

import io
import json
import os
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner

from parti_cli.plugin import plugin
from parti_cli.progress import countdown, progress_bar
from parti_common.formats import backups
from parti_common.formats.backups import BackupError, Summary, decode_backup, encode_backup
from parti_proto import admin_pb2
from tests.parti_cli.conftest import Run
from tests.parti_cli.fakes import FakeCluster, served
from tests.parti_cli.test_plugin import Kubectl

SUMMARY = Summary("old", 1_800_000_000_000, "0.3", 1, 8, 3, 2, 1, 500, 7, 4, {"voters_max": 3})
NAME = "parti-20270115T080000Z.backup"
FILE = b"".join(encode_backup(SUMMARY, [b"\0state\r\n", b"\xff"]))


class SavingCluster(FakeCluster):
    sent = FILE

    def Backup(self, request: Any, context: Any) -> Iterator[admin_pb2.BackupChunk]:  # noqa: N802
        yield admin_pb2.BackupChunk(data=self.sent[:20])
        yield admin_pb2.BackupChunk(data=self.sent[20:])


@pytest.fixture
def cluster() -> SavingCluster:
    return SavingCluster()


def test_every_truncation_and_changed_byte_is_detected() -> None:
    for size in range(len(FILE)):
        with pytest.raises(BackupError, match="truncated"):
            decode_backup(FILE[:size], "file")
        changed = bytearray(FILE)
        changed[size] ^= 1
        with pytest.raises(BackupError):
            decode_backup(changed, "file")


def test_a_saved_file_is_shown_and_not_readable_by_others(run: Run, tmp_path: Path) -> None:
    path = tmp_path / "saved"
    saved = run("backup", "save", str(path), "-o", "json")
    assert (saved.exit_code, saved.stderr, path.read_bytes()) == (0, "", FILE)
    assert not path.stat().st_mode & 0o007
    assert json.loads(saved.stdout)["items"] == 2
    assert run("backup", "show", str(path), "-o", "json").stdout == saved.stdout
    assert "2027-01-15 08:00:00 UTC" in run("backup", "show", str(path)).stdout


def test_standard_output_gets_only_the_file(run: Run) -> None:
    assert run("backup", "save", "-").stdout_bytes == FILE


def test_the_kubectl_plugin_saves_to_the_current_directory_or_standard_output(
    cluster: SavingCluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.chdir(tmp_path)
    with served(cluster) as address:
        Kubectl(tmp_path, address)
        assert CliRunner().invoke(plugin, ["backup", "orders", "--keep", "1"]).exit_code == 0
        assert CliRunner().invoke(plugin, ["backup", "orders", "-"]).stdout_bytes == FILE
    assert (tmp_path / NAME).read_bytes() == FILE


def test_a_pipe_is_written_and_not_replaced(run: Run, tmp_path: Path) -> None:
    os.mkfifo(pipe := tmp_path / "pipe")
    with os.fdopen(os.open(pipe, os.O_RDONLY | os.O_NONBLOCK), "rb") as reader:
        assert run("backup", "save", str(pipe)).exit_code == 0
        assert reader.read() == FILE


@pytest.mark.parametrize(
    ("data", "cause"),
    [
        (FILE[:-1], "truncated"),
        (FILE.replace(b"state", b"stale"), "checksum"),
        (FILE.replace(b"\r\n", b"\n"), "not a parti backup"),
        (FILE.replace(b"\r\n\0\x01", b"\r\n\0\x02"), "format 2"),
    ],
    ids=["truncated", "damaged", "converted", "newer"],
)
def test_a_bad_backup_is_refused_and_replaces_nothing(
    run: Run, cluster: SavingCluster, tmp_path: Path, data: bytes, cause: str
) -> None:
    older = tmp_path / "parti-20200101T000000Z.backup"
    older.write_bytes(FILE)
    cluster.sent = data
    for target in ([str(older)], ["--keep", "1", str(tmp_path)]):
        assert run("backup", "save", *target).exit_code == 1
        assert (list(tmp_path.iterdir()), older.read_bytes()) == ([older], FILE)
    (tmp_path / NAME).write_bytes(data)  # the older, good file is no fallback
    up = ("dev", "up", "--dir", str(tmp_path / "dev"), "--restore")
    for command in (("backup", "show"), up):
        result = run(*command, str(tmp_path))
        assert result.exit_code == 1
        assert cause in result.stderr
    assert not (tmp_path / "dev").exists()


@pytest.mark.parametrize(("keep", "years"), [(1, []), (2, [2099]), (3, [2021, 2099])])
def test_keep_deletes_only_other_backups_oldest_first(
    run: Run, tmp_path: Path, keep: int, years: list[int]
) -> None:
    names = {year: f"parti-{year}0101T000000Z.backup" for year in (2020, 2021, 2099)}
    for name in (*names.values(), "parti-mine.backup"):
        (tmp_path / name).touch()
    assert run("backup", "save", "--keep", str(keep), str(tmp_path)).exit_code == 0
    left = {path.name for path in tmp_path.iterdir()}
    assert left == {NAME, "parti-mine.backup", *(names[year] for year in years)}


def test_a_failed_write_leaves_the_directory_unchanged(
    run: Run, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def full(_descriptor: int) -> None:
        raise OSError(28, "No space left on device")

    (older := tmp_path / "parti-20200101T000000Z.backup").touch()
    monkeypatch.setattr(os, "fsync", full)
    result = run("backup", "save", "--keep", "1", str(tmp_path))
    assert (result.exit_code, list(tmp_path.iterdir())) == (1, [older])
    assert "No space left" in result.stderr


def test_a_missing_or_empty_directory_is_reported(run: Run, tmp_path: Path) -> None:
    assert run("backup", "save", "--keep", "1", str(tmp_path / "missing")).exit_code == 2
    assert run("backup", "save", f"{tmp_path}/missing/").exit_code == 2
    with pytest.raises(BackupError, match="has no file"):
        backups.read_backup(tmp_path)


@pytest.mark.parametrize("terminal", [True, False])
def test_progress_is_drawn_only_on_a_terminal(
    monkeypatch: pytest.MonkeyPatch, *, terminal: bool
) -> None:
    class Stream(io.StringIO):
        def isatty(self) -> bool:
            return terminal

    monkeypatch.setenv("TERM", "xterm")
    monkeypatch.setattr(sys, "stderr", stream := Stream())
    with progress_bar() as show:
        show("[m1] is half done", 1, 2)
    assert "[m1] is half done" in stream.getvalue() if terminal else not stream.getvalue()
    with countdown() as count:
        for left in (2, 2, 1):
            count(f"{left} left", left)
    if terminal:
        assert "1 left" in stream.getvalue()
        assert "1 left\n" not in stream.getvalue()
    else:
        assert stream.getvalue() == "2 left\n1 left\n"
