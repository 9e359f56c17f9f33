"""`parti backup` against a fake sidecar, and the checks of the file format."""

import gzip
import io
import json
import os
import subprocess
import sys
from pathlib import Path
from types import SimpleNamespace

import pytest
from click.testing import CliRunner

from parti_cli.commands import backup
from parti_cli.errors import CannotConnectError
from parti_cli.main import root
from parti_cli.plugin import plugin
from parti_cli.progress import countdown, progress_bar
from parti_common.backups import locations
from parti_common.formats.backups import (
    BackupError,
    decode_backup,
)
from tests.parti_cli.conftest import Run
from tests.parti_cli.fake_kubectl import Kubectl
from tests.parti_cli.fakes import served
from tests.parti_cli.sample_backups import FILE, NAME, SavingCluster, backup_of


def fill(directory: Path, *files: tuple[str, bytes]) -> list[str]:
    for name, data in files:
        (directory / name).write_bytes(data)
    return [name for name, _ in files]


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


@pytest.mark.parametrize(
    ("keep", "is_terminal", "refusals", "dials", "code"),
    [
        pytest.param(["--keep", "7"], False, 4, 5, 0, id="a job that is admitted late"),
        pytest.param(["--keep", "7"], False, 99, 10, 3, id="a job that is never admitted"),
        pytest.param(["--keep", "7"], True, 4, 1, 3, id="a person"),
        pytest.param([], False, 4, 1, 3, id="a single backup"),
    ],
)
def test_only_a_scheduled_backup_dials_again(
    run, tmp_path, monkeypatch, keep, is_terminal, refusals, dials, code
):
    download, pauses_s, dialled = backup._download, [], []

    def refusing(settings):
        dialled.append(settings)
        if len(dialled) <= refusals:
            raise CannotConnectError("connection refused")
        return download(settings)

    clock = SimpleNamespace(monotonic=lambda: sum(pauses_s), sleep=pauses_s.append)
    monkeypatch.setattr(backup, "time", clock)
    monkeypatch.setattr(backup, "_download", refusing)
    terminal = SimpleNamespace(isatty=lambda: is_terminal)
    monkeypatch.setattr(backup, "sys", SimpleNamespace(stderr=terminal, stdout=sys.stdout))
    assert run("backup", "save", str(tmp_path), *keep).exit_code == code
    assert (len(dialled), len(list(tmp_path.glob("*.backup")))) == (dials, not code)


def test_standard_output_gets_only_the_file(run: Run) -> None:
    assert run("backup", "save", "-").stdout_bytes == FILE


@pytest.mark.slow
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


@pytest.mark.parametrize(
    ("data", "cause"),
    [
        (gzip.compress(FILE)[:-9], "truncated"),
        (gzip.compress(FILE[:-1]), "truncated"),
        (gzip.compress(FILE)[:-8] + bytes(8), "damaged"),
        (gzip.compress(b"a tar archive, for example"), "not a parti backup"),
    ],
    ids=["cut after compressing", "cut before", "damaged", "foreign"],
)
def test_a_bad_gzipped_backup_is_refused(run: Run, tmp_path: Path, data: bytes, cause: str) -> None:
    (path := tmp_path / "nightly.gz").write_bytes(data)
    result = run("backup", "show", str(path))
    assert (result.exit_code, cause in result.stderr) == (1, True)


@pytest.mark.parametrize(("keep", "years"), [(1, []), (2, [2099]), (3, [2021, 2099])])
def test_keep_deletes_only_other_backups_oldest_first(
    run: Run, tmp_path: Path, keep: int, years: list[int]
) -> None:
    names = {year: f"parti-{year}0101T000000Z.backup" for year in (2020, 2021, 2099)}
    for name in (*names.values(), "parti-mine.backup"):
        (tmp_path / name).write_bytes(FILE)
    assert run("backup", "save", "--keep", str(keep), str(tmp_path)).exit_code == 0
    left = {path.name for path in tmp_path.iterdir()}
    assert left == {NAME, "parti-mine.backup", *(names[year] for year in years)}


def test_keep_leaves_other_clusters_backups_and_files_that_it_cannot_identify(
    run: Run, tmp_path: Path
) -> None:
    stay = fill(tmp_path, backup_of("lost", 2020), (backup_of("old", 2021)[0], b"?"))
    name, data = backup_of("old", 2022)
    fill(tmp_path, (f"{name}.gz", gzip.compress(data)), backup_of("old", 2023))
    result = run("backup", "save", "--keep", "1", str(tmp_path))
    assert (result.exit_code, result.stderr.count("leaves 1 files")) == (0, 2)
    assert f"{stay[1]} is damaged" in result.stderr
    assert {path.name for path in tmp_path.iterdir()} == {NAME, *stay}


def test_another_clusters_backup_of_the_same_second_is_not_replaced(
    run: Run, tmp_path: Path
) -> None:
    other = backup_of("neighbour", 2020)[1]
    fill(tmp_path, (NAME, other))
    result = run("backup", "save", str(tmp_path))
    assert (result.exit_code, (tmp_path / NAME).read_bytes()) == (1, other)
    assert "cluster neighbour" in result.stderr


@pytest.mark.parametrize(
    ("files", "displaced"),
    [
        ([backup_of("lost", 2020), backup_of("new", 2021, keys=0)], 0),
        ([backup_of("lost", 2020), backup_of("new", 2021, keys=3)], 0),
        ([backup_of("lost", 2020), backup_of("new", 2021, keys=0, restored=True)], None),
        (
            [backup_of("a", 2020), backup_of("b", 2021, keys=0), backup_of("c", 2022, keys=0)],
            0,
        ),
        ([backup_of("live", 2021), backup_of("drill", 2022, revision=16 * 10**14)], 0),
    ],
    ids=["recreated empty", "recreated", "restored", "recreated twice", "second restore"],
)
def test_a_newest_backup_that_does_not_continue_another_cluster_is_reported(
    run: Run,
    tmp_path: Path,
    files: list[tuple[str, bytes]],
    displaced: int | None,
) -> None:
    names = fill(tmp_path, *files)
    shown = run("backup", "show", str(tmp_path))
    assert (shown.exit_code, names[-1] in shown.stdout) == (0, True)
    assert not shown.stderr if displaced is None else names[displaced] in shown.stderr
    assert not run("backup", "show", str(tmp_path / names[-1])).stderr
    if displaced is not None:
        up = run("dev", "up", "--dir", str(tmp_path / "dev"), "--restore", str(tmp_path))
        assert (up.exit_code, names[0] in up.stderr) == (1, True)


def test_a_file_that_is_named_gz_is_written_compressed(run: Run, tmp_path: Path) -> None:
    saved, copied = tmp_path / "saved.backup.gz", tmp_path / "copied.gz"
    assert run("backup", "save", str(saved)).exit_code == 0
    assert CliRunner().invoke(root, ["backup", "copy", str(saved), str(copied)]).exit_code == 0
    assert [gzip.decompress(path.read_bytes()) for path in (saved, copied)] == [FILE, FILE]


def test_a_gzipped_backup_is_read_from_a_file_a_directory_and_standard_input(
    tmp_path: Path,
) -> None:
    fill(tmp_path, (f"{NAME}.gz", compressed := gzip.compress(FILE)))
    for source in (str(tmp_path / f"{NAME}.gz"), str(tmp_path), "-"):
        shown = CliRunner().invoke(root, ["backup", "show", source, "-o", "json"], compressed)
        assert json.loads(shown.stdout)["cluster_id"] == "old"


@pytest.mark.slow_cases
@pytest.mark.parametrize("redirected", [False, True], ids=["pipe", "file"])
def test_dev_stdout_gets_only_the_file(
    cluster: SavingCluster, tmp_path: Path, *, redirected: bool
) -> None:
    with served(cluster) as address, (tmp_path / "out").open("wb") as file:
        program = Path(sys.executable).with_name("parti")
        command = [program, "backup", "save", "/dev/stdout", "--addr", address, "--timeout=60"]
        stdout = file if redirected else subprocess.PIPE
        done = subprocess.run(command, stdout=stdout, timeout=100, check=True)
    assert (done.stdout or (tmp_path / "out").read_bytes()) == FILE


def test_a_copy_is_verified_before_it_is_written(tmp_path: Path) -> None:
    command = ["backup", "copy", "-", str(tmp_path)]
    assert "truncated" in CliRunner().invoke(root, command, FILE[:-1]).stderr
    assert not list(tmp_path.iterdir())
    assert CliRunner().invoke(root, command, gzip.compress(FILE)).exit_code == 0
    assert (tmp_path / NAME).read_bytes() == FILE


def test_only_a_directory_without_data_is_empty(tmp_path: Path) -> None:
    (tmp_path / "lost+found").mkdir()
    (tmp_path / ".parti-0123.tmp").touch()
    assert locations.is_empty(str(tmp_path))
    assert locations.is_empty(str(tmp_path / "orders"))
    assert not locations.is_empty(str(tmp_path / "misspelt.backup"))
    with pytest.raises(BackupError, match="No such file"):
        locations.is_empty(str(tmp_path / "unmounted" / "orders"))
    (link := tmp_path / ".link").symlink_to("unmounted")
    with pytest.raises(BackupError, match="No such file"):
        locations.is_empty(str(link))
    (tmp_path / "renamed").write_bytes(FILE)
    assert not locations.is_empty(str(tmp_path))
    assert not locations.is_empty(str(tmp_path / "renamed"))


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
        locations.read(str(tmp_path))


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
