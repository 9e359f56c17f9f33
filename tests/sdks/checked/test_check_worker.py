"""The SDKs for workers, today's and the last release's, and the Rust example pass the checks."""

import sys
from pathlib import Path

import pytest

from tests.parti_cli.check_worker.cases import MESSAGES, SKIPPED_WHEN_BUSY, report_of, with_status
from tests.programs import program
from tests.released.programs import LAST_RELEASE, released
from tests.support.sdks import go_worker_app, released_go_worker_app

pytestmark = pytest.mark.timeout(900)
PYTHON = Path(__file__).with_name("worker.py")
GO = Path(__file__).with_name("go")


@pytest.fixture(autouse=True)
def counters(tmp_path, monkeypatch):
    monkeypatch.setenv("COUNTERS", str(tmp_path))


def assert_passes(*arguments, **variables):
    report = report_of(*MESSAGES, "--counts", *arguments, **variables)
    assert with_status(report, "failed") == {}
    assert set(with_status(report, "skipped")) <= SKIPPED_WHEN_BUSY


@pytest.mark.slow
def test_the_python_sdk_passes():
    assert_passes("--serial", sys.executable, PYTHON, "partition")


@pytest.mark.long
@pytest.mark.parametrize("concurrency", ["key", "free"])
def test_the_python_sdk_passes_with_concurrent_handlers(concurrency):
    assert_passes(sys.executable, PYTHON, concurrency)


@pytest.mark.external
@pytest.mark.parametrize("grpc_only", ["0", pytest.param("1", marks=pytest.mark.long)])
def test_the_go_module_passes(grpc_only):
    assert_passes("--serial", *go_worker_app(GO), PARTI_GRPC_ONLY=grpc_only)


@pytest.mark.long
def test_the_released_python_sdk_passes():
    assert_passes("--serial", released(LAST_RELEASE).python, "-I", PYTHON, "partition")


@pytest.mark.long
def test_the_released_go_module_passes():
    released(LAST_RELEASE)  # skips the test in a clone without the history
    assert_passes("--serial", *released_go_worker_app(GO, LAST_RELEASE))


@pytest.mark.long
def test_the_rust_example_passes_as_the_manual_shows(tmp_path):
    messages = ("--message", "1", "--slow-message", "1 500", "--counts")
    report = report_of(*messages, "--", program("example-rust"), tmp_path / "scratch.db")
    assert with_status(report, "failed") == {}
    expected = {"lease", "revoke-running", "split-running", "given-back", "stale-cache"}
    assert expected <= set(with_status(report, "passed"))
