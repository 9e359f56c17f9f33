"""Reads the guards of a Promela model, and runs spin's exhaustive search on it.

To print the steps of a counterexample, copy the model into an empty folder and run:

    spin -DREMOVED=new_leader_waits -DONLY=G1 -a ownership.pml
    gcc -DSAFETY -o pan pan.c && ./pan -m100000
    spin -DREMOVED=new_leader_waits -DONLY=G1 -t -p -g ownership.pml
"""

import re
import subprocess
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final, NamedTuple

MODELS: Final = sorted(Path(__file__).parent.glob("*.pml"))
STEP_S: Final = 600
_GUARD: Final = re.compile(r"^  (\w+), +/\* (\w+) +(?:assumed|(\S+) +(\S+)).*\*/$", re.MULTILINE)
# The models have only safety properties, and almost every step changes shared variables, so that
# partial order reduction would gain nothing.
_COMPILE: Final = ("gcc", "-w", "-DSAFETY", "-DNOREDUCE", "-DMEMLIM=4096", "-o", "pan", "pan.c")
# With -b, a search that reaches the depth limit is an error.
_SEARCH: Final = ("./pan", "-m100000", "-b", "-w24", "-n")


class Guard(NamedTuple):
    """A row of a model's table. An assumption has no function and no mutant."""

    name: str
    breaks: str
    function: str
    mutant: str


def guards_of(model: Path) -> list[Guard]:
    return [Guard(*row) for row in _GUARD.findall(model.read_text())]


def judge(model: Path, removed: Guard | None) -> tuple[bool, str]:
    """Search a model, and return whether the result is the expected one, with a description."""
    output = _search(model, removed)
    if removed is None:
        return judge_whole(model.stem, output)
    title = f"{model.stem} without {removed.name}"
    if "pan:1: assertion violated" not in output:
        return False, f"{title}: expected a counterexample to {removed.breaks}, but got\n{output}"
    return True, f"{title}: a counterexample to {removed.breaks}"


def judge_whole(title: str, output: str) -> tuple[bool, str]:
    """Return whether spin's output shows a complete search without an error, with a description."""
    depth = re.search(r"depth reached (\d+), errors: 0$", output, re.MULTILINE)
    states = re.search(r"(\S+) states, stored", output)
    if not (depth and states) or "not completed" in output or "too small" in output:
        return False, f"{title}:\n{output}"
    return True, f"{title}: holds in all {float(states[1]):,.0f} states, to depth {depth[1]}"


def _search(model: Path, removed: Guard | None) -> str:
    """Return the output of a search. Optimizing pays only for a search that must complete."""
    options = [f"-DREMOVED={removed.name}", f"-DONLY={removed.breaks}"] if removed else []
    generate = ("spin", *options, "-a", str(model))
    with TemporaryDirectory(prefix="parti-model-") as folder:
        for command in (generate, (*_COMPILE, "-O0" if removed else "-O2"), _SEARCH):
            done = subprocess.run(
                command, cwd=folder, capture_output=True, text=True, timeout=STEP_S, check=False
            )
            if done.returncode:
                break
        return done.stdout + done.stderr
