"""The files whose unmarked tests are too slow for `make test`, chosen by measured time.

    python -m tests.slow_files [TIMES]

This times every test without a marker, on an idle machine, and writes `slow_files.txt`. The files
with the most tests per second stay in `make test`, until they fill `BUDGET_S`. `make slow` runs
the others. With TIMES, it reads the times from that file instead.
"""

import os
import subprocess
import sys
from collections import Counter
from collections.abc import Iterable
from pathlib import Path
from typing import Final

from tests.support.layout import ROOT

LIST: Final = Path(__file__).with_suffix(".txt")
SLOW_FILES: Final = frozenset(LIST.read_text().split())
WORKERS: Final = 2  # of `make test`; each imports every file
BUDGET_S: Final = 100.0  # of all workers together
# Any change can break these rules of the whole repository, so they stay in `make test`.
ALWAYS: Final = (
    *(f"tests/repo/test_{name}.py" for name in ("tidy", "structure")),
    *(f"tests/manual/test_{name}.py" for name in ("text", "blocks", "references", "architecture")),
    "tests/surface/test_surface.py",
)


def too_slow(times: Iterable[str], budget_s: float = BUDGET_S) -> list[str]:
    """Return the files beyond the budget, from the lines that `PARTI_TIMES_FILE` has received."""
    seconds, tests = Counter[str](), Counter[str]()
    for line in times:
        taken_s, name, *_ = line.split("\t")
        file, is_test, _ = name.partition("::")
        seconds[file] += float(taken_s) * (1 if is_test else WORKERS)
        tests[file] += bool(is_test)
    slow = []
    for file in sorted(seconds, key=lambda file: (-tests[file] / (seconds[file] or 1e-3), file)):
        budget_s -= seconds[file]
        if budget_s < 0 or not tests[file]:
            slow.append(file)
    return sorted({*slow}.difference(ALWAYS))


def _measured() -> Path:
    path = ROOT / "build" / "times" / "unmarked.tsv"
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text("")
    command = [sys.executable, "-m", "pytest", "-q", "--ignore=tests/kube"]
    command += ["-m", "not slow and not process and not external"]
    environment = {**os.environ, "PARTI_TIMES_FILE": str(path)}
    subprocess.run(command, cwd=ROOT, env=environment, check=True, timeout=3600)
    return path


if __name__ == "__main__":
    source = Path(sys.argv[1]) if sys.argv[1:] else _measured()
    LIST.write_text("".join(f"{file}\n" for file in too_slow(source.read_text().splitlines())))
