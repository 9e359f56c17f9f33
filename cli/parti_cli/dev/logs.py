"""Print the logs of a local cluster, merging several logs by time."""

import re
import time
from collections import deque
from collections.abc import Iterator, Sequence
from datetime import UTC, datetime
from pathlib import Path
from typing import TextIO

from parti_cli import output
from parti_cli.dev.state import ClusterFiles
from parti_cli.errors import DevClusterError

__all__ = ["PARTS", "check_members", "show_logs"]

PARTS = ("sidecar", "worker", "host")
_FOLLOW_POLL_S = 0.2
_TIME = re.compile(r"\d{4}-\d\d-\d\dT[\d:.]+")  # the timestamp that starts a sidecar's line


class _Log:
    """An open log file that is read incrementally."""

    def __init__(self, path: Path, label: str) -> None:
        self.label = label
        self._path = path
        self._file: TextIO = path.open(encoding="utf-8", errors="replace")
        self._partial_line = ""  # the last line, until its newline is written

    def last(self, lines: int) -> list[tuple[str, str]]:
        """Return the last lines as (timestamp, text); a line without one gets the previous
        line's.
        """
        texts = [line.rstrip("\n") for line in deque(self._file, maxlen=lines)]
        times = [found[0] for text in texts if (found := _TIME.match(text))]
        written = datetime.fromtimestamp(self._path.stat().st_mtime, UTC)
        at = times[0] if times else written.isoformat(timespec="milliseconds")
        timed = []
        for text in texts:
            found = _TIME.match(text)
            at = found[0] if found else at
            timed.append((at, text))
        return timed

    def new_lines(self) -> list[str]:
        """Return the complete lines written since the last read."""
        *whole, self._partial_line = (self._partial_line + self._file.read()).split("\n")
        return whole

    def close(self) -> None:
        """Close the file."""
        self._file.close()


def check_members(files: ClusterFiles, names: Sequence[str]) -> None:
    """Raise DevClusterError if there are no logs at all, or none for one of the names."""
    known = files.logged()
    if not known:
        raise files.absent()
    for name in names:
        if name not in known:
            text = f"no local member is called {name}"
            raise DevClusterError(text, hint=f"Members: {', '.join(known)}.")


def show_logs(
    files: ClusterFiles, names: Sequence[str], parts: Sequence[str], *, lines: int, follow: bool
) -> None:
    """Print the last lines of the members' logs (default: all), and new lines if `follow` is
    set.
    """
    alone = len(names) == len(parts) == 1
    logs = dict(_open_logs(files, names, parts))
    if not logs:
        text = f"{', '.join(names or files.logged())} has no {' or '.join(parts)} log"
        raise DevClusterError(text, hint="Was it started with --worker?")
    try:
        timed = [(*line, log.label) for log in logs.values() for line in log.last(lines)]
        for _, text, label in timed if alone else sorted(timed, key=lambda line: line[0]):
            _print(text, "" if alone else label)
        while follow:
            # Also follow logs that have appeared since, from new members or a new cluster.
            logs |= dict(_open_logs(files, names, parts, logs))
            for log in logs.values():
                for text in log.new_lines():
                    _print(text, "" if alone else log.label)
            time.sleep(_FOLLOW_POLL_S)
    finally:
        for log in logs.values():
            log.close()


def _open_logs(
    files: ClusterFiles,
    names: Sequence[str],
    parts: Sequence[str],
    known: dict[int, _Log] | None = None,
) -> Iterator[tuple[int, _Log]]:
    """Open and yield (inode, log) for each existing log file that is not in `known`."""
    for name in names or files.logged():
        for part in parts:
            path = files.log(name, part)
            try:
                inode = path.stat().st_ino
                if inode not in (known or {}):
                    yield inode, _Log(path, f"{name} {part}")
            except FileNotFoundError:
                continue


def _print(text: str, label: str) -> None:
    output.echo(f"{label:<10} | {text}" if label else text, multiline=True)
