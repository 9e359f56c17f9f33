"""`make check`: runs the linter on the changed files, and the tests that belong to them.

A file counts as changed if it differs from a base commit, or is new. The tests of a module are
those in the folder of `tests/` that mirrors its folder, and those that import it. Tests that start
processes or need external programs are left to `make test` and `make external`.
"""

import re
import subprocess
import sys
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path, PurePosixPath
from typing import Final

ROOT: Final = Path(__file__).resolve().parents[1]
SOURCE_FOLDERS: Final = ("operator", "sidecar", "host", "sdk/python", "cli", "common", "proto")
NO_TESTS_COLLECTED: Final = 5  # pytest's exit code if the markers deselect every test
# The tests that neither mirror nor import a file, by the end or the beginning of its path.
_OF_OTHER_FILES: Final = {
    r"\.md$": ("tests/manual/test_blocks.py", "tests/manual/test_text.py"),
    r"^(charts|manifests)/": ("tests/charts/test_crd.py", "tests/charts/test_manifests.py"),
    r"^operator/parti_operator/plan/(rollout|model)/": tuple(
        f"tests/parti_operator/test_{name}.py"
        for name in ("batched_roll", "pipelines", "slow_starts")
    ),
    r"\.proto$": ("tests/repo/test_protos.py",),
    r"\.pml$": ("tests/model/test_guards.py",),
}


def tests_of(changed: Iterable[str], tests: Mapping[str, str]) -> list[str]:
    """Return the test files for changed files. `tests` has the text of each test file."""
    found: set[str] = set()
    for path in changed:
        if path in tests:
            found.add(path)
        if path.endswith(".py"):
            module = _module(path)
            found.update(_mirroring(module, tests), _importing(module, tests))
        for pattern, files in _OF_OTHER_FILES.items():
            found.update(files if re.search(pattern, path) else ())
    return sorted(test for test in found if not test.startswith("tests/kube/"))


def _module(path: str) -> PurePosixPath:
    """Return a file's path below its source folder, without the suffix."""
    folder = next((each for each in SOURCE_FOLDERS if path.startswith(f"{each}/")), "")
    return PurePosixPath(path).relative_to(folder).with_suffix("")


def _mirroring(module: PurePosixPath, tests: Iterable[str]) -> list[str]:
    """Return the test files of the deepest folder of tests that mirrors a module's folder."""
    for folder in module.parents[:-1]:
        if found := [test for test in tests if PurePosixPath(test).parent == "tests" / folder]:
            return found
    return []


def _importing(module: PurePosixPath, tests: Mapping[str, str]) -> Iterator[str]:
    package, name = r"\.".join(module.parts[:-1]), module.name
    statement = re.compile(rf"^from {package}(\.{name} import| import .*\b{name}\b)", re.MULTILINE)
    return (test for test, text in tests.items() if statement.search(text))


def _git(*arguments: str) -> list[str]:
    listed = subprocess.check_output(["git", *arguments], cwd=ROOT, text=True, timeout=60)
    return listed.splitlines()


def _run(*arguments: str) -> int:
    return subprocess.call([sys.executable, "-m", *arguments], cwd=ROOT)


def main(base: str) -> int:
    changed = _git("diff", "--name-only", base) + _git("ls-files", "--others", "--exclude-standard")
    sources = [path for path in changed if path.endswith(".py") and (ROOT / path).exists()]
    for check in (("format", "--check"), ("check",)):
        if sources and _run("ruff", *check, "--force-exclude", *sources):
            return 1
    files = (ROOT / "tests").rglob("test_*.py")
    chosen = tests_of(changed, {str(path.relative_to(ROOT)): path.read_text() for path in files})
    sys.stdout.write(f"{len(changed)} files differ from {base}; {len(chosen)} test files belong\n")
    sys.stdout.flush()
    if not chosen:
        return 0
    options = ("-q", "-x", "-n2", "--dist=worksteal", "-m", "not process and not external")
    return int(_run("pytest", *options, *chosen) not in (0, NO_TESTS_COLLECTED))


if __name__ == "__main__":
    sys.exit(main(sys.argv[1]))
