"""mypy and pyright accept the examples and find each planted mistake, without a plugin."""

from __future__ import annotations

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from tests.programs import program

pytestmark = pytest.mark.timeout(300)
PLANTED = Path(__file__).with_name("planted.py")


@pytest.mark.slow
@pytest.mark.parametrize("checker", ["mypy", "pyright"])
def test_the_planted_mistakes_and_no_others_are_found(checker: str) -> None:
    command = [
        sys.executable,
        "-m",
        "mypy",
        "--strict",
        "--follow-imports=silent",
        f"--cache-dir={os.devnull}",
    ]
    if checker == "pyright":
        command = [str(program("pyright")), "--pythonpath", sys.executable]
    command += [str(PLANTED), "examples/cart/cart.py", "examples/twin/twin.py"]
    done = subprocess.run(
        command, cwd=PLANTED.parents[3], capture_output=True, text=True, check=False
    )
    found = set(re.findall(r"(\w+\.py:\d+):(?:\d+ -)? error", done.stdout))
    lines = enumerate(PLANTED.read_text().splitlines(), 1)
    marked = {f"planted.py:{number}" for number, line in lines if line.endswith("# mistake")}
    assert found == marked, done.stdout + done.stderr
