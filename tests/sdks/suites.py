"""Run the tests that each SDK has in its own language."""

import os
import re
import subprocess
from collections.abc import Sequence
from pathlib import Path

from tests.programs import BUILD_S
from tests.support.sdks import go_tests, typescript_sdk

SHARED_FILES = {
    "PARTI_TEST_CRON_FORMS": str(Path(__file__).with_name("cron_forms.json")),
    "PARTI_TEST_REMINDERS": str(Path(__file__).with_name("repeating_reminders.json")),
    "PARTI_TEST_OVERLOAD_CASES": str(Path(__file__).parents[1] / "overload" / "cases.json"),
}


def output(command: Sequence[str | Path], folder: Path, url: str = "", **variables: str) -> str:
    """Run a command against the sidecar at `url`, assert its success, and return its output."""
    inherited = {k: v for k, v in os.environ.items() if k not in {"PORT", "PARTI_URL"}}
    done = subprocess.run(
        command,
        cwd=folder,
        env=inherited | {"PARTI_TEST_URL": url} | variables,
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        timeout=BUILD_S,
        check=False,
    )
    assert done.returncode == 0, done.stdout
    return done.stdout


def run_typescript(pattern: str, url: str = "") -> None:
    """Run the test files that match a pattern. With a cluster, none may be skipped."""
    sdk = typescript_sdk()
    files = sorted(sdk.glob(f"build/test/{pattern}.test.js"))
    options = ["--test-reporter=tap", "--test-timeout=240000", "--test-concurrency=2"]
    printed = output(["node", "--test", *options, *files], sdk, url, **SHARED_FILES)
    assert re.search(r"^# pass [1-9]", printed, re.MULTILINE), printed
    assert not url or "# SKIP" not in printed, printed


def run_go(prefix: str, url: str = "") -> None:
    """Run the tests whose names begin with a prefix. With a cluster, none may be skipped."""
    binary = go_tests()
    options = ["-test.v", "-test.timeout=240s", f"-test.run=^{prefix}"]
    printed = output([binary, *options], binary.parent, url, **SHARED_FILES)
    assert "--- PASS" in printed, printed
    assert not url or "--- SKIP" not in printed, printed
