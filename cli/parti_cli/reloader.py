"""Starts the workers of a local cluster again when their source changes: `parti dev up --reload`.

`python -m parti_cli.reloader DIR` looks at the files, for as long as the cluster of the directory
remembers this process. Source is every Python file below the folder that the workers start in, and
the files that their command names; what is hidden, installed or made by Python does not count.
"""

from __future__ import annotations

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
_REST = 20  # times as long as a look takes: a folder of many files costs a twentieth of a processor
_PASSED_BY = frozenset({"__pycache__", "node_modules", "site-packages"})

Seen = dict[str, tuple[int, int]]  # path: time of the last change, size


def look(folder: Path, command: Sequence[str]) -> Seen:
    """The source as it is now."""
    seen = {}
    for path in (*_python_files(folder), *(folder / word for word in command)):
        try:
            found = path.stat()
        except OSError:  # deleted just now, or no file but an option
            continue
        if stat.S_ISREG(found.st_mode):
            seen[str(path)] = (found.st_mtime_ns, found.st_size)
    return seen


def changed(before: Seen, now: Seen) -> list[str]:
    """Names of the files that are new, gone or different."""
    return sorted(path for path in before.keys() | now.keys() if before.get(path) != now.get(path))


def _python_files(folder: Path) -> Iterator[Path]:
    for name, folders, files in os.walk(folder):
        folders[:] = [each for each in folders if _is_source(Path(name, each))]
        yield from (Path(name, each) for each in files if each.endswith(".py"))


def _is_source(folder: Path) -> bool:
    hidden = folder.name.startswith(".") or folder.name in _PASSED_BY
    return not hidden and not os.path.exists(folder / "pyvenv.cfg")  # noqa: PTH110 - never raises


def main() -> None:
    """Look until the cluster has ended."""
    cluster = DevCluster(Path(sys.argv[1]))
    with cluster.files.locked():  # whoever starts this process remembers it first
        state = cluster.files.load()
    folder = Path(state.worker_directory)
    seen = look(folder, state.worker_command)
    while _is_wanted(cluster):
        began = time.monotonic()
        now = look(folder, state.worker_command)
        looked_s = time.monotonic() - began
        different, seen = changed(seen, now), now
        if different:
            names = ", ".join(os.path.relpath(path, folder) for path in different)
            try:
                cluster.reload_workers(because=f"{names} changed")
            except CliError as error:  # the next change tries again
                print(error, flush=True)
        time.sleep(max(_POLL_S, _REST * looked_s))


def _is_wanted(cluster: DevCluster) -> bool:
    try:
        return cluster.files.load().reloader == identify(os.getpid())
    except CliError:
        return False


if __name__ == "__main__":
    main()
