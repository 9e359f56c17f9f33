"""Restart a local cluster's workers when their source changes: `parti dev up --reload`.

`python -m parti_cli.reloader DIR STARTED_NS` polls for as long as the state file names this
process. It watches the Python files below the workers' folder and the files named in their command,
and skips hidden folders, installed packages and caches.

A command may also name a file that the worker writes, such as its log. Such a file shows itself by
changing soon after each restart that it caused, and is then no longer watched.
"""

import os
import stat
import sys
import time
from collections.abc import Iterator, Sequence
from pathlib import Path

from parti_cli.dev.cluster import DevCluster
from parti_cli.dev.processes import identify
from parti_cli.errors import CliError

_POLL_S = 0.3
_SLEEP_FACTOR = 20  # sleep this many times as long as a scan took, which caps CPU use at about 5%
_SKIPPED = frozenset({"__pycache__", "node_modules", "site-packages"})
_SOURCE_SUFFIXES = frozenset({".py", ".js", ".mjs", ".cjs", ".ts", ".mts", ".cts", ".go", ".sh"})
_SOON_S = 10.0
_RESTARTS_IN_A_ROW_MAX = 3

Snapshot = dict[str, tuple[int, int]]  # path: (mtime, size)


def scan(folder: Path, command: Sequence[str]) -> Snapshot:
    """Return the modification time and size of each watched file."""
    seen = {}
    for path in (*_python_files(folder), *(folder / word for word in command)):
        try:
            found = path.stat()
        # The file was just deleted, or the path is an argument of the worker's command and not a
        # file.
        except OSError:
            continue
        if stat.S_ISREG(found.st_mode):
            seen[str(path)] = (found.st_mtime_ns, found.st_size)
    return seen


def first_scan(folder: Path, command: Sequence[str], started_ns: int) -> Snapshot:
    """Scan without the code that was edited since `started_ns`, so that it counts as changed.

    The workers start at that time, and may have read such a file before this process was running.
    """
    seen, now_ns = scan(folder, command), time.time_ns()
    return {
        path: (modified_ns, size)
        for path, (modified_ns, size) in seen.items()
        if not (started_ns <= modified_ns <= now_ns and _is_code(path))
    }


def changed(before: Snapshot, now: Snapshot) -> list[str]:
    """Return the paths that were added, removed or modified."""
    return sorted(path for path in before.keys() | now.keys() if before.get(path) != now.get(path))


class Outputs:
    """Recognizes the files that the workers write. Source files and programs are never such."""

    def __init__(self) -> None:
        self.known: set[str] = set()
        self._in_a_row: dict[str, int] = {}
        self._restarted_s = 0.0

    def restarted(self, because_of: Sequence[str], began_s: float, ended_s: float) -> list[str]:
        """Record a restart and its causes; return the files that are now known to be outputs."""
        before = self._in_a_row if began_s - self._restarted_s <= _SOON_S else {}
        self._in_a_row = {x: before.get(x, 0) + 1 for x in because_of if not _is_code(x)}
        self._restarted_s = ended_s
        found = [x for x, count in self._in_a_row.items() if count >= _RESTARTS_IN_A_ROW_MAX]
        self.known.update(found)
        return found


def _is_code(path: str) -> bool:
    return Path(path).suffix in _SOURCE_SUFFIXES or os.access(path, os.X_OK)


def _python_files(folder: Path) -> Iterator[Path]:
    for name, folders, files in os.walk(folder):
        folders[:] = [each for each in folders if _is_source(Path(name, each))]
        yield from (Path(name, each) for each in files if each.endswith(".py"))


def _is_source(folder: Path) -> bool:
    hidden = folder.name.startswith(".") or folder.name in _SKIPPED
    return not hidden and not os.path.exists(folder / "pyvenv.cfg")  # noqa: PTH110 - never raises


def main() -> None:
    """Poll the files and restart the workers on changes, until the cluster is down."""
    cluster = DevCluster(Path(sys.argv[1]))
    with cluster.files.locked():  # the parent holds the lock until it has recorded this process
        state = cluster.files.load()
    folder = Path(state.worker_directory)
    seen = first_scan(folder, state.worker_command, int(sys.argv[2]))
    outputs = Outputs()
    while _is_current_reloader(cluster):
        began = time.monotonic()
        now = scan(folder, state.worker_command)
        scan_s = time.monotonic() - began
        different, seen = [x for x in changed(seen, now) if x not in outputs.known], now
        if different:
            names = ", ".join(os.path.relpath(path, folder) for path in different)
            try:
                cluster.reload_workers(because=f"{names} changed")
            # Keep running after a failed restart; the next file change triggers another attempt.
            except CliError as error:
                print(error, flush=True)
            for path in outputs.restarted(different, began, time.monotonic()):
                text = "keeps changing, so the worker seems to write it: it is no longer watched"
                cluster.note_in_worker_logs(f"{os.path.relpath(path, folder)} {text}")
        time.sleep(max(_POLL_S, _SLEEP_FACTOR * scan_s))


def _is_current_reloader(cluster: DevCluster) -> bool:
    try:
        return cluster.files.load().reloader == identify(os.getpid())
    except CliError:
        return False


if __name__ == "__main__":
    main()
