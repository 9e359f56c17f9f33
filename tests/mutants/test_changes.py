"""A release check runs a mutant again only after a change of its function or of its tests."""

import pytest

from tests.mutants.changes import affected
from tests.mutants.mutant import Mutant

SOURCE = """\
import os
class Gate:
    def admits(self):
        return 1
    def other(self):
        return 2
"""
TESTS = "def test_named():\n    assert 3\ndef test_other():\n    assert 4\n"
KILLERS = ("tests/test_a.py::test_named[x::y]", "tests/test_b.py")
MUTANT = Mutant("m", "", "parti_shard/owner/gate.py", "Gate.admits", "", "", KILLERS)
FILES = {str(MUTANT.path): SOURCE, "tests/test_a.py": TESTS, "tests/test_b.py": "LIMIT = 5\n"}


@pytest.mark.parametrize(
    ("old", "new", "runs"),
    [
        ("return 1", "return 0", True),
        ("admits", "allows", True),
        ("assert 3", "assert 0", True),
        ("LIMIT = 5", "LIMIT = 0", True),
        ("return 1", "return (1)  # why", False),
        ("return 2", "return 0", False),
        ("assert 4", "assert 0", False),
        ("LIMIT", "import sys\nLIMIT", False),
    ],
)
def test_a_mutant_runs_after_a_change_of_its_function_or_its_tests(tmp_path, old, new, runs):
    for name, text in FILES.items():
        for tree, content in (("before", text), ("now", text.replace(old, new))):
            (path := tmp_path / tree / name).parent.mkdir(parents=True, exist_ok=True)
            path.write_text(content)
    assert affected([MUTANT], tmp_path / "before", tmp_path / "now") == ([MUTANT] if runs else [])
