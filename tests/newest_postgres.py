"""Run the tests of entities on the newest PostgreSQL, from conda-forge.

    python -m tests.newest_postgres [PYTEST ARGUMENT...]

The other suites use the distribution's PostgreSQL, which is several major versions older.
"""

import os
import subprocess
import sys
import tempfile
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from tests.kube.testbed import conda
from tests.kube.testbed.commands import TestbedError, say
from tests.programs import BUILD_S, NEWEST_POSTGRES
from tests.support.layout import ROOT

TESTS: Final = ("tests/parti/entities", "tests/parti_host", "tests/released")


def main(arguments: Sequence[str]) -> int:
    """Return pytest's exit code for the tests that start PostgreSQL."""
    # Root's servers run as `nobody`, which cannot read root's cache folder.
    with tempfile.TemporaryDirectory(prefix="parti-postgres-") as name:
        (folder := Path(name)).chmod(0o755)
        try:
            conda.install([f"postgresql={NEWEST_POSTGRES}"], ["postgres"], folder)
        except TestbedError as error:
            sys.exit(f"PostgreSQL {NEWEST_POSTGRES} is not available: {error}")
        # `program("postgres")` takes the first one on the PATH.
        environment = {**os.environ, "PATH": f"{folder}{os.pathsep}{os.environ['PATH']}"}
        say(subprocess.check_output(["postgres", "--version"], env=environment, text=True).strip())
        command = [sys.executable, "-m", "pytest", "-n", "2", "--dist", "worksteal"]
        command += ["-m", "external", *(arguments or TESTS)]
        done = subprocess.run(command, cwd=ROOT, env=environment, timeout=BUILD_S, check=False)
        return done.returncode


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
