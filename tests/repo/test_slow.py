"""`make test` and `make slow` divide the tests between them, and the first stays short."""

import os
import re
import shutil
import subprocess
import sys

import pytest

from tests.support.layout import ROOT

pytestmark = pytest.mark.slow

TESTS = """
import time
import pytest

def compute():
    end = time.process_time() + 0.3
    while time.process_time() < end:
        pass

def test_quick(): pass
def test_unmarked(): compute()

@pytest.mark.slow
def test_marked(): compute()

@pytest.mark.slow_cases
@pytest.mark.parametrize("seed", range(3))
def test_seeds(seed): pass
"""


@pytest.mark.parametrize(
    ("selection", "passed", "failed"),
    [
        ("not slow", {"quick", "seeds[0]"}, {"unmarked"}),
        ("slow", {"marked", "seeds[1]", "seeds[2]"}, set()),
    ],
)
def test_each_test_runs_once_and_only_a_marked_one_may_exceed_the_budget(
    tmp_path, selection, passed, failed
):
    shutil.copy(ROOT / "tests" / "conftest.py", tmp_path)
    (tmp_path / "test_some.py").write_text(TESTS)
    done = subprocess.run(
        [sys.executable, "-m", "pytest", "-v", "-m", selection],
        cwd=tmp_path,
        env={
            **os.environ,
            "PARTI_CPU_BUDGET_S": "0.2",
            "PYTEST_ADDOPTS": "",
            "PYTHONPATH": str(ROOT),
        },
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )
    assert set(re.findall(r"::test_(\S+) PASSED", done.stdout)) == passed
    assert set(re.findall(r"::test_(\S+) FAILED", done.stdout)) == failed
