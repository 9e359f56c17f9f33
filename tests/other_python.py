"""Run the tests that depend most on Python's version with the newest supported one.

    python -m tests.other_python [PATH...]

These are the checks of the released API, the tests of archives, of callbacks, of entities' types,
of deep JSON and of garbage collection, any further paths, and the smoke tests. The interpreter
comes from conda-forge, and its environment stays in `build/`.
"""

import argparse
import os
import subprocess
import sys
from collections.abc import Sequence
from typing import Final

from tests.kube.testbed.commands import TestbedError
from tests.programs import BUILD_S, conda_python
from tests.support.layout import ROOT

NEWEST: Final = "3.15.1"
_TYPES: Final = (
    *("check", "constraints", "errors", "evolution", "library_values"),
    *("round_trip", "state", "traps", "types", "values", "large_attributes", "nesting"),
    *("model_names", "class_attributes", "frozen_dicts", "lazy_imports", "sentinels"),
    "standard_values",
)
TESTS: Final = (
    *("tests/surface", "tests/parti/test_callbacks.py", "tests/parti/entities/spellings"),
    "tests/parti_operator/kube/test_decoding.py",
    *("tests/released", "tests/process/upgrades/test_stored_directory.py"),
    *("tests/parti_common/test_garbage.py", "tests/parti/test_items.py"),
    *(f"tests/parti/entities/test_{name}.py" for name in _TYPES),
)


def main(version: str, paths: Sequence[str]) -> int:
    """Return 0 if all tests pass. The smoke tests also run if others have failed."""
    try:
        python = conda_python(version, "other-python").get("other-python")
    except TestbedError as error:
        sys.exit(f"Python {version} is not available: {error}")
    venv = f"build/python-{version}"
    make = ["make", "--no-print-directory", f"VENV={venv}", f"PYTHON={python.resolve()}"]
    pytest = [f"{venv}/bin/python", "-m", "pytest", "-n", "2", "--dist", "worksteal"]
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
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("paths", nargs="*")
    sys.exit(main(NEWEST, parser.parse_args().paths))
