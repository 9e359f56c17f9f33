"""Runs a command with the last release and then with today's code, and compares the results.

    python -m tests.released.beside COMMAND...

In each run, `python`, `parti` and the other programs on the PATH are those of one version. The
command must exit with 0 if its work was served.
"""

import argparse
import os
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path

import pytest

from tests.released.programs import LAST_VERSION, TODAY, Programs, released


def run(command: Sequence[str], programs: Programs, other: Programs) -> int:
    """Run a command with the programs of one version, and return its exit code."""
    inherited = {name: value for name, value in os.environ.items() if name != "PYTHONPATH"}
    variables = {
        "PATH": os.pathsep.join([str(Path(programs.python).parent), os.environ["PATH"]]),
        "OTHER_BIN": str(Path(other.python).parent),
    }
    _say(f"== parti {programs.version}")
    return subprocess.run(command, env=inherited | variables, check=False).returncode


def main(arguments: Sequence[str]) -> int:
    """Return 0 if today's code passes, 1 if only the release does, and 2 if neither does."""
    parser = argparse.ArgumentParser(
        prog="python -m tests.released.beside",
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("program")
    parser.add_argument("arguments", nargs=argparse.REMAINDER)
    given = parser.parse_args(arguments)
    command = [given.program, *given.arguments]
    try:
        old = released()
        before, today = run(command, old, TODAY), run(command, TODAY, old)
    except (OSError, pytest.skip.Exception, pytest.fail.Exception) as error:
        parser.error(str(error))
    code = 0 if not today else 2 if before else 1
    verdict = ("passed", "REGRESSION", "failed with both")[code]
    _say(f"== {verdict}: exit code {before} with {LAST_VERSION}, and {today} with today's code")
    return code


def _say(line: str) -> None:
    sys.stdout.write(f"{line}\n")
    sys.stdout.flush()


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
