"""No test pauses to search the objects that earlier tests have left."""

import os
import shutil
import subprocess
import sys

import pytest

from tests.support.layout import ROOT

pytestmark = pytest.mark.slow

TESTS = """
import gc
import weakref

class Node: pass

kept, dropped = [], []

def test_first():
    gc.disable()
    kept.append(Node())
    cycle = Node()
    cycle.itself = cycle
    dropped.append(weakref.ref(cycle))

def test_a_survivor_is_not_searched():
    assert not any(each is kept[0] for each in gc.get_objects())

def test_garbage_is_not_kept():
    assert dropped[0]() is None
"""


def test_survivors_of_a_test_are_frozen_and_its_garbage_is_collected(tmp_path):
    shutil.copy(ROOT / "tests" / "conftest.py", tmp_path)
    (tmp_path / "test_some.py").write_text(TESTS)
    done = subprocess.run(
        [sys.executable, "-m", "pytest"],
        cwd=tmp_path,
        env={**os.environ, "PYTEST_ADDOPTS": "", "PYTHONPATH": str(ROOT)},
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )
    assert done.returncode == 0, done.stdout
