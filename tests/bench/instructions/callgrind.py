"""Runs programs under valgrind's callgrind, and adds up their instructions by function."""

import re
import subprocess
from collections import Counter
from pathlib import Path

from tests.programs import program

WAIT_S = 180.0
# The functions that are charged with the work of the interpreter's and the C library's routines.
CHARGED = re.compile(
    r"CPy(?:Def|Py)_(.*)|(_PyEval_EvalFrameDefault)|__pyx_\w*?4loop_\d*(.*)|(uv_run)"
)
BELOW = "interpreted, below "

Costs = Counter[str]  # by "function/its callee"


class Callgrind:
    """Counts in the processes whose commands begin with `command`."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self.command = [
            *(str(program("valgrind")), "--quiet", "--tool=callgrind", "--instr-atstart=no"),
            *("--separate-callers=14", "--separate-recs=1"),
            *(f"--callgrind-out-file={folder}/%p", f"--vgdb-prefix={folder}/vgdb"),
        ]

    def begin(self, pid: int) -> None:
        """Begin to count. Until then, a process runs several times faster."""
        self._tell(pid, "instrumentation", "on")

    def take(self, pid: int) -> str:
        """Return a dump of the counts since the last call, for `costs_in`."""
        self._tell(pid, "dump")
        [path] = self._folder.glob(f"{pid}.*")
        dump = path.read_text()
        path.unlink()
        return dump

    def _tell(self, pid: int, *words: str) -> None:
        options = f"--pid={pid}", f"--vgdb-prefix={self._folder}/vgdb", "--max-invoke-ms=5"
        subprocess.run(["vgdb", *options, *words], check=True, capture_output=True, timeout=WAIT_S)


def total_in(dump: str) -> int:
    """Return the instructions of a dump, which is much quicker than `costs_in`."""
    return int(dump.rpartition("\ntotals:")[2])


def costs_in(dump: str) -> Costs:
    """Add up a dump of callgrind, in which each function's name is followed by its callers'."""
    names = dict(re.findall(r"^c?fn=(\(\d+\)) (.*)", dump, re.MULTILINE))
    costs: Costs = Counter()
    for block in re.sub(r"\ncalls=.*\n.*", "", dump).split("\nfn=")[1:]:  # without callees' costs
        frames = names[block.split(maxsplit=1)[0]].split("'")
        costs["/".join(charged(frames))] += sum(map(int, re.findall(r"\n[\d*+-]+ (\d+)", block)))
    assert costs.total() == total_in(dump), "a part of the dump was misread"
    return costs


def charged(frames: list[str]) -> tuple[str, str]:
    """Return the innermost function of parti, the event loop or TLS, and what it has called."""
    for at, frame in enumerate(frames):
        callee = frames[at - 1] if at else "itself"
        if frame.startswith(("SSL_", "EVP_", "BIO_")):
            return "OpenSSL", frame
        if found := CHARGED.fullmatch(frame.partition(".")[0]):
            if found[1]:
                wrapper = "unpacking its arguments" if frame.startswith("CPyPy_") else ""
                return re.sub(r"(?<!_)___", ".", found[1]), wrapper or callee
            if found[2]:
                return BELOW + charged(frames[at + 1 :])[0].removeprefix(BELOW), callee
            return "uvloop", found[3] or found[4]
    return "others", frames[0] if frames else ""
