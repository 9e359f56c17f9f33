"""Every command names a missing dependency in one line."""

import socket
import subprocess
import sys
from pathlib import Path

import pytest

from parti_cli.dev.cluster import DevCluster

WITHOUT_EXTRAS = """
import sys
from importlib import metadata

for module in ("aiohttp", "google_crc32c", "httptools", "kopf", "kubernetes", "uvloop"):
    sys.modules[module] = None
found = metadata.distribution
def distribution(name):
    if name in ("httptools", "kopf"):
        raise metadata.PackageNotFoundError(name)
    return found(name)
metadata.distribution = distribution
"""


def run(code: str, program: str, *arguments: str, directory: Path) -> tuple[int, list[str]]:
    """Run `code` and then the program; return its exit code and its lines on standard error."""
    code += f"\nfrom {program} import main\nmain()"
    done = subprocess.run(
        [sys.executable, "-c", code, *arguments],
        check=False,
        capture_output=True,
        text=True,
        timeout=60,
        cwd=directory,
    )
    return done.returncode, done.stderr.splitlines()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("program", "arguments", "code", "says"),
    [
        ("parti_sidecar.main", ("--data-dir", "d"), 2, "'parti[sidecar]'` brings httptools"),
        ("parti_operator.main", (), 2, "'parti[operator]'` brings kopf"),
        ("parti_cli.main", ("dev", "up"), 1, "'parti[sidecar]'` brings httptools"),
    ],
)
def test_a_missing_extra_is_named(
    tmp_path: Path, program: str, arguments: tuple[str, ...], code: int, says: str
) -> None:
    try:
        ended, lines = run(WITHOUT_EXTRAS, program, *arguments, directory=tmp_path)
    finally:
        DevCluster(tmp_path / ".parti/dev").close()  # without the check, `up` starts real sidecars
    assert (ended, [says in line for line in lines]) == (code, [True]), lines


@pytest.mark.slow
def test_a_package_that_is_there_but_broken_is_named(tmp_path: Path) -> None:
    broken = "import sys; sys.modules['uvloop'] = None"
    ended, (line,) = run(broken, "parti_sidecar.main", "--data-dir", "d", directory=tmp_path)
    assert (ended, "'parti[sidecar]'` brings uvloop" in line) == (2, True), line


@pytest.mark.slow
def test_a_package_that_only_http_workers_need_is_named(tmp_path: Path) -> None:
    broken = "import sys; sys.modules['httptools'] = None"
    ports = [f"--{name}-address=127.0.0.1:0" for name in ("app", "peer", "admin", "http")]
    with socket.create_server(("127.0.0.1", 0)) as worker:
        arguments = ("--data-dir=d", f"--worker-url=127.0.0.1:{worker.getsockname()[1]}", *ports)
        ended, lines = run(broken, "parti_sidecar.main", *arguments, directory=tmp_path)
    assert (ended, "'parti[sidecar]'` brings httptools" in lines[-1]) == (2, True), lines


@pytest.mark.slow
def test_a_missing_lazily_imported_package_is_reported_at_start(tmp_path: Path) -> None:
    missing = "import sys; sys.modules['prometheus_client'] = None"
    ended, (line,) = run(missing, "parti_sidecar.main", "--data-dir", "d", directory=tmp_path)
    assert (ended, "brings prometheus-client" in line) == (2, True), line


@pytest.mark.slow
def test_an_old_sqlite_is_refused_in_one_sentence(tmp_path: Path) -> None:
    old = (
        "import sqlite3; sqlite3.sqlite_version, sqlite3.sqlite_version_info = '3.34.1', (3, 34, 1)"
    )
    ended, (line,) = run(old, "parti_sidecar.main", "--data-dir", "d", directory=tmp_path)
    assert ended == 2
    assert "SQLite 3.34.1, and 3.37 or later is needed" in line
    assert not (tmp_path / "d").exists()


@pytest.mark.slow
def test_slow_checksums_are_refused_in_one_sentence(tmp_path: Path) -> None:
    slow = "import sys; sys.modules['google_crc32c.cext'] = None"
    ended, (line,) = run(slow, "parti_sidecar.main", "--data-dir", "d", directory=tmp_path)
    assert ended == 2
    assert line.startswith("parti-sidecar: google-crc32c was installed without its C part")
