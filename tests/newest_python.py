"""Run the tests that depend most on Python's version with the newest supported Python.

    python -m tests.newest_python [PATH...]

These are the checks of the released API, the tests of callbacks, of entities' types, of deep JSON
and of garbage collection, any further paths, and the smoke tests. The interpreter comes from
conda-forge, and its environment stays in `build/`.
"""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Sequence
from typing import Final

from tests.kube.testbed.commands import TestbedError
from tests.programs import BUILD_S, NEWEST_PYTHON, PROGRAMS
from tests.support.layout import ROOT

ENVIRONMENT: Final = f"build/python-{NEWEST_PYTHON}"
_TYPES: Final = (
    *("check", "constraints", "errors", "evolution", "library_values"),
    *("round_trip", "state", "traps", "types", "values", "large_attributes"),
)
TESTS: Final = (
    *("tests/surface", "tests/parti/test_callbacks.py", "tests/parti/entities/spellings"),
    "tests/parti_operator/kube/test_decoding.py",
    "tests/parti_common/test_garbage.py",
    *(f"tests/parti/entities/test_{name}.py" for name in _TYPES),
)


def main(paths: Sequence[str]) -> int:
    """Return 0 if all tests pass. The smoke tests also run if others have failed."""
    try:
        python = PROGRAMS["newest-python"].get("newest-python")
    except TestbedError as error:
        sys.exit(f"Python {NEWEST_PYTHON} is not available: {error}")
    make = ["make", "--no-print-directory", f"VENV={ENVIRONMENT}", f"PYTHON={python.resolve()}"]
    pytest = [f"{ENVIRONMENT}/bin/python", "-m", "pytest", "-n", "2", "--dist", "worksteal"]
    if code := _run([*make, "setup"]):
        return code
    code = _run([*pytest, "-m", "not external", *TESTS, *paths])
    return _run([*make, "smoke", "SELECTED=and not slow"]) or code


def _run(command: Sequence[str]) -> int:
    # The caller's path may name modules that were compiled for another Python.
    dropped = ("PYTHONPATH", "PYTHONDONTWRITEBYTECODE")
    environment = {name: value for name, value in os.environ.items() if name not in dropped}
    done = subprocess.run(command, cwd=ROOT, env=environment, timeout=BUILD_S, check=False)
    return done.returncode


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
