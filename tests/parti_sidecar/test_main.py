"""`parti-sidecar` as a real process: its errors and exit codes when it cannot start."""

import os
import re
import subprocess
import sys
import threading
import time
import tomllib
from pathlib import Path

import pytest
import yaml

from parti_common.version import VERSION
from parti_raft.types import MemberId
from parti_sidecar import main
from parti_sidecar.config.settings import SidecarConfig
from parti_sidecar.main import EXIT_CANNOT_START, EXIT_DAMAGED, EXIT_FAILED, start
from parti_sidecar.process import open_data_dir
from parti_sidecar.storage.base import Identity
from parti_sidecar.storage.database import DATABASE_NAME
from parti_sidecar.storage.lock import DataDirLock
from parti_sidecar.storage.sqlite import SqliteStorage

DEADLINE_S = 20.0
MEMBER = MemberId(0xABC)


def run_sidecar(
    *argv: str,
    options: tuple[str, ...] = (),
    module: tuple[str, ...] = ("-m", "parti_sidecar.main"),
) -> subprocess.CompletedProcess[str]:
    kept = {name: each for name, each in os.environ.items() if not name.startswith("PARTI_")}
    return subprocess.run(
        [sys.executable, *options, *module, *argv],
        env={**kept, "PYTHONPATH": os.pathsep.join(sys.path)},
        capture_output=True,
        text=True,
        timeout=DEADLINE_S,
        check=False,
    )


def refused(code: int, *argv: str) -> list[str]:
    """Run the sidecar, expect this exit code, and return its error lines without their prefix."""
    done = run_sidecar(*argv)
    assert done.returncode == code, done.stderr
    assert done.stdout == ""
    lines = done.stderr.splitlines()
    assert all(line.startswith("parti-sidecar: ") for line in lines), lines
    return [line.removeprefix("parti-sidecar: ") for line in lines]


def make_member(data_dir: Path, cluster_id: str) -> None:
    storage = SqliteStorage(data_dir, MEMBER)
    storage.load()
    storage.set_identity(Identity(cluster_id, MEMBER))
    storage.close()


@pytest.mark.slow
def test_every_contradiction_has_its_line(tmp_path: Path) -> None:
    lines = refused(
        EXIT_CANNOT_START,
        *("--data-dir", str(tmp_path / "d"), "--bootstrap", "--join", "a:1"),
        *("--drain-ms", "40000", "--peer-address", "127.0.0.1:5100"),
    )
    assert lines == [
        "app_address (127.0.0.1:5100) and peer_address (127.0.0.1:5100) would use the same port",
        "bootstrap and join exclude each other: set only one of them",
        "drain_ms (40000) must be below termination_grace_ms (30000)",
    ]
    assert not (tmp_path / "d").exists()


@pytest.mark.slow
def test_an_unknown_flag_is_one_line() -> None:
    assert refused(EXIT_CANNOT_START, "--fast") == ["unrecognized arguments: --fast"]


@pytest.mark.slow
def test_the_effective_settings_are_printed(tmp_path: Path) -> None:
    done = run_sidecar("--data-dir", str(tmp_path), "--zone", "z1", "--print-config")
    assert (done.returncode, done.stderr) == (0, "")
    printed = yaml.safe_load(done.stdout)
    assert (printed["zone"], printed["data_dir"]) == ("z1", str(tmp_path))


@pytest.mark.slow
def test_settings_are_printed_without_a_data_directory_too() -> None:
    done = run_sidecar("--zone", "z1", "--print-config")
    assert (done.returncode, done.stderr) == (0, "")
    comment, _, settings = done.stdout.partition("\n")
    assert comment == "# data_dir is required (--data-dir or PARTI_DATA_DIR)"
    printed = yaml.safe_load(settings)
    assert (printed["zone"], "data_dir" in printed) == ("z1", False)


@pytest.mark.slow
def test_invalid_settings_are_not_printed() -> None:
    (line,) = refused(EXIT_CANNOT_START, "--voters-max", "2", "--print-config")
    assert line == "voters_max (2) must be odd"


@pytest.mark.slow
def test_version_and_help() -> None:
    done = run_sidecar("--version")
    assert (done.returncode, done.stdout) == (0, f"parti-sidecar {VERSION}\n")
    packaging = Path(__file__).parents[2] / "pyproject.toml"
    assert tomllib.loads(packaging.read_text())["project"]["version"] == VERSION
    assert "--data-dir DIR" in run_sidecar("--help").stdout


@pytest.mark.slow_cases
@pytest.mark.parametrize("options", [("-O",), ("-OO",)])
def test_optimised_python_is_refused(tmp_path: Path, options: tuple[str, ...]) -> None:
    done = run_sidecar("--data-dir", str(tmp_path), options=options)
    assert done.returncode == EXIT_CANNOT_START
    assert re.fullmatch("parti-sidecar: Python's -O removes the checks .*\n", done.stderr)


@pytest.mark.slow
def test_a_directory_in_use_is_refused(tmp_path: Path) -> None:
    lock = DataDirLock(tmp_path)
    try:
        assert refused(EXIT_CANNOT_START, "--data-dir", str(tmp_path)) == [
            f"data directory {tmp_path} is in use by process {os.getpid()}"
        ]
    finally:
        lock.close()


@pytest.mark.slow
def test_a_directory_of_another_cluster_is_refused(tmp_path: Path) -> None:
    make_member(tmp_path, "blue")
    (line,) = refused(EXIT_CANNOT_START, "--data-dir", str(tmp_path), "--cluster-id", "green")
    assert "data belongs to cluster 'blue'" in line
    assert "refusing cluster 'green'" in line


@pytest.mark.slow
def test_a_directory_of_something_else_is_not_called_damaged(tmp_path: Path) -> None:
    (tmp_path / "app.py").touch()
    assert refused(EXIT_CANNOT_START, "--data-dir", str(tmp_path)) == [
        f"data directory {tmp_path} holds other files, such as app.py: use an empty directory"
    ]


@pytest.mark.slow
def test_damaged_state_is_refused_with_its_own_code(tmp_path: Path) -> None:
    make_member(tmp_path, "blue")
    (tmp_path / DATABASE_NAME).write_bytes(b"not a database" * 1000)
    (line,) = refused(EXIT_DAMAGED, "--data-dir", str(tmp_path))
    assert "durable state is damaged" in line


@pytest.mark.slow
def test_a_directory_that_cannot_be_made_is_refused(tmp_path: Path) -> None:
    path = tmp_path / "file"
    path.write_text("")
    (line,) = refused(EXIT_CANNOT_START, "--data-dir", str(path / "below"))
    assert str(path) in line


# Root may write anywhere. It loads the modules first, because another user may be unable to.
WITHOUT_ROOT = """
import argparse, os, sys
import parti_sidecar.tls.reloading
from parti_sidecar.process import open_data_dir, volume
from parti_sidecar import main

if os.getuid() == 0:
    # Import all that the start needs, because the interpreter may be installed below /root.
    main.unmet_prerequisite()
    argparse.ArgumentParser()
    os.setuid(65532)
sys.exit(main.start(sys.argv[1:], os.environ))
"""


@pytest.mark.slow
def test_a_volume_of_another_user_is_refused_with_its_remedy(tmp_path: Path) -> None:
    (volume := tmp_path / "volume").mkdir(mode=0o555)
    done = run_sidecar(f"--data-dir={volume}/member", options=("-c", WITHOUT_ROOT), module=())
    assert done.returncode == EXIT_CANNOT_START
    for part in ("Permission denied", f"user {os.getuid() or 65532}", "chown", "fsGroup"):
        assert part in done.stderr


REMOVED_ON_A_FULL_DISK = """
import os, sys
from parti_sidecar import main
from parti_sidecar.membership.local_membership import LocalMembership
from parti_sidecar.membership.removal import RemovedError
from parti_sidecar.storage.base import DiskFull
from parti_sidecar.storage.sqlite import SqliteStorage

async def start(membership, advertised):
    raise RemovedError

def set_identity(storage, identity):
    raise DiskFull("no room")

LocalMembership.start, SqliteStorage.set_identity = start, set_identity
sys.exit(main.start(sys.argv[1:], os.environ))
"""


@pytest.mark.slow
def test_a_removal_that_cannot_be_stored_reports_both_errors(tmp_path: Path) -> None:
    free = [f"--{api}-address=127.0.0.1:0" for api in ("app", "peer", "admin", "http")]
    argv = ("--data-dir", str(tmp_path), *free)
    done = run_sidecar(*argv, options=("-c", REMOVED_ON_A_FULL_DISK), module=())
    assert done.returncode == EXIT_FAILED
    removed, why = done.stderr.splitlines()
    assert removed.startswith("parti-sidecar: this member was removed from its cluster")
    assert why == "parti-sidecar: no room"


@pytest.mark.slow_cases
@pytest.mark.parametrize(
    ("kind", "remedy"),
    [("DiskFull", "Free space"), ("WriteFailed", "writable"), ("BatchRejected", "bug")],
)
def test_a_storage_failure_is_reported_with_its_remedy(
    tmp_path: Path, kind: str, remedy: str
) -> None:
    program = REMOVED_ON_A_FULL_DISK.replace("DiskFull", kind)
    program = program.replace("raise RemovedError", f"raise RuntimeError from {kind}()")
    free = [f"--{api}-address=127.0.0.1:0" for api in ("app", "peer", "admin", "http")]
    done = run_sidecar("--data-dir", str(tmp_path), *free, options=("-c", program), module=())
    assert done.returncode == EXIT_FAILED
    assert remedy in done.stderr.splitlines()[-1]


def test_settings_may_come_from_variables(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    assert start(["--print-config"], {"PARTI_DATA_DIR": str(tmp_path), "PARTI_ZONE": "z"}) == 0
    assert yaml.safe_load(capsys.readouterr().out)["zone"] == "z"


@pytest.mark.slow_cases
@pytest.mark.parametrize(
    "imported", ["parti_sidecar.main, parti_sidecar.process.open_data_dir", "parti_operator.main"]
)
def test_nothing_loads_grpc_before_its_variables_are_set(imported: str) -> None:
    code = f"import sys, {imported}; sys.exit('grpc' in sys.modules)"
    assert subprocess.run([sys.executable, "-c", code], check=False, timeout=30).returncode == 0


@pytest.mark.slow
def test_an_idle_sidecar_does_without_large_modules() -> None:
    code = (
        "import sys; before = set(sys.modules);"
        "import parti_sidecar.main, parti_sidecar.driver.driver, parti_sidecar.process.sidecar;"
        "print(*set(sys.modules) - before)"
    )
    loaded = subprocess.check_output([sys.executable, "-c", code], text=True, timeout=60).split()
    assert not {"difflib", "html", "importlib.metadata", "prometheus_client"} & set(loaded)


def test_a_disk_that_hangs_at_the_very_end_holds_up_no_exit(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    """By then the event loop, which handles a second signal, has stopped."""
    disk, closing = threading.Event(), threading.Event()

    class Hanging:
        def close(self) -> None:
            closing.set()
            disk.wait(20)

    monkeypatch.setattr(open_data_dir, "open_storage", lambda *_given: (Hanging(), None))
    monkeypatch.setattr(main, "_gateway_refusal", lambda *_given: "")
    monkeypatch.setattr(main, "_run_process", lambda *_given: 7)
    monkeypatch.setattr(main, "CLOSE_S", 0.01)
    began_s = time.monotonic()
    assert main._run_on_disk(SidecarConfig(data_dir=tmp_path), "") == 7
    assert closing.wait(10)
    assert time.monotonic() - began_s < 10
    disk.set()
