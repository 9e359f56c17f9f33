"""A scratch copy of the tree, in which lines are changed and tests are run.

The package is installed in editable mode, so tests would import the original tree. The copy's
folders therefore come first on the path, and `witness` verifies in every run that no module came
from elsewhere.
"""

import json
import os
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from importlib.util import cache_from_source
from pathlib import Path
from typing import Final, Self

from tests.mutants import witness
from tests.mutants.mutant import Mutant
from tests.support.layout import SOURCE_FOLDERS

_COPIED: Final = (*SOURCE_FOLDERS, "manifests", "examples", "docs", "tests")
_FILES: Final = ("pyproject.toml", "sdk/typescript/package-lock.json")  # tests.programs reads it
_ON_PATH: Final = (*SOURCE_FOLDERS, ".")
_PLUGIN: Final = "mutant_witness"
TEST_SECONDS_MAX: Final = 60
RUN_SECONDS_MAX: Final = 120
_SECONDS_PER_TEST: Final = 3  # in addition, because the first run has the tests of all mutants


@dataclass(frozen=True, slots=True)
class Failure:
    """One test that failed."""

    test: str
    phase: str
    kinds: frozenset[str]
    message: str


@dataclass(frozen=True, slots=True)
class Run:
    """The result of pytest in a scratch copy. `broken` explains why it is unusable, if so."""

    passed: tuple[str, ...]
    failed: tuple[Failure, ...]
    broken: str
    seconds: float


class Scratch:
    """One copy."""

    def __init__(self, folder: Path) -> None:
        """`folder` belongs to this copy alone; `copied` and `twin` fill it."""
        self.root = folder / "tree"
        self._report = folder / "report.json"

    @classmethod
    def copied(cls, root: Path, folder: Path) -> Self:
        """Copy a tree without its bytecode caches, which other processes may be writing."""
        copy = cls(folder)
        ignored = shutil.ignore_patterns("__pycache__", ".*")
        for name in _COPIED:
            if (root / name).is_dir():
                shutil.copytree(root / name, copy.root / name, ignore=ignored)
        for name in _FILES:
            if (root / name).is_file():
                (copy.root / name).parent.mkdir(parents=True, exist_ok=True)
                shutil.copy(root / name, copy.root / name)
        shutil.copy(witness.__file__, copy.root / f"{_PLUGIN}.py")
        return copy

    def twin(self, folder: Path) -> Self:
        """Return a copy of this copy, including its bytecode caches."""
        other = type(self)(folder)
        shutil.copytree(self.root, other.root)
        return other

    @contextmanager
    def mutated(self, mutant: Mutant) -> Iterator[None]:
        """Change the line, and change it back. Raises StaleMutantError."""
        path = self.root / mutant.path
        source = path.read_text()
        changed = mutant.applied(source)
        compiled = Path(cache_from_source(str(path)))
        try:
            compiled.unlink(missing_ok=True)  # Python validates it only by size and whole seconds
            path.write_text(changed)
            yield
        finally:
            path.write_text(source)
            compiled.unlink(missing_ok=True)

    def pytest(self, tests: Sequence[str], *, stop_at_first: bool) -> Run:
        """Run these tests."""
        self._report.unlink(missing_ok=True)
        seconds_max = RUN_SECONDS_MAX + _SECONDS_PER_TEST * len(tests)
        begun = time.perf_counter()
        try:
            done = subprocess.run(
                self._command(tests, stop_at_first=stop_at_first),
                cwd=self.root,
                env=self._environment(),
                capture_output=True,
                text=True,
                timeout=seconds_max,
                check=False,
            )
        except subprocess.TimeoutExpired:
            return Run((), (), f"no end within {seconds_max} s", time.perf_counter() - begun)
        return self._read_report(done, time.perf_counter() - begun)

    def _command(self, tests: Sequence[str], *, stop_at_first: bool) -> list[str]:
        plugins = ("-p", _PLUGIN, "-p", "no:cacheprovider", "-p", "no:xdist")
        options = ("-q", "--tb=no", "--hypothesis-seed=0", f"--timeout={TEST_SECONDS_MAX}")
        first = ("-x",) if stop_at_first else ()
        return [sys.executable, "-m", "pytest", *plugins, *options, *first, *tests]

    def _environment(self) -> dict[str, str]:
        """Return the environment for the run, without the variables of an outer pytest."""
        own = {k: v for k, v in os.environ.items() if not k.startswith(("PYTEST", "COV"))}
        return {
            **own,
            "PYTHONPATH": os.pathsep.join(str(self.root / name) for name in _ON_PATH),
            witness.ROOT_VARIABLE: str(self.root),
            witness.REPORT_VARIABLE: str(self._report),
        }

    def _read_report(self, done: subprocess.CompletedProcess[str], seconds: float) -> Run:
        if not self._report.exists():
            tail = (done.stdout + done.stderr)[-500:]
            return Run((), (), f"pytest ended with {done.returncode}: {tail}", seconds)
        report = json.loads(self._report.read_text())
        failed = tuple(
            Failure(each["test"], each["phase"], frozenset(each["kinds"]), each["message"])
            for each in report["failed"]
        )
        broken = "; ".join(report["broken"])
        if not broken and not failed and done.returncode != 0:
            broken = f"pytest ended with {done.returncode}: {done.stdout[-500:]}"
        return Run(tuple(report["passed"]), failed, broken, seconds)


@contextmanager
def scratch_folder() -> Iterator[Path]:
    """Provide a temporary folder for the copies."""
    with tempfile.TemporaryDirectory(prefix="parti-mutants-") as folder:
        yield Path(folder).resolve()
