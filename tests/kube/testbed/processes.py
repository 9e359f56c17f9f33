"""Identify processes by pid and start time, because a pid alone may be reused."""

import contextlib
import os
import signal
from dataclasses import dataclass
from pathlib import Path

_BOOT_ID = Path("/proc/sys/kernel/random/boot_id")
_STATE, _START = 0, 19  # fields of /proc/PID/stat, counted after the program's name


@dataclass(frozen=True, slots=True)
class ProcessName:
    """A process of this host: its pid, and its boot id and start time in `born`."""

    pid: int
    born: str

    @property
    def alive(self) -> bool:
        """Whether this very process still runs."""
        return identify(self.pid) == self

    def send(self, number: signal.Signals) -> None:
        """Signal the process, unless it has exited and its pid may be reused."""
        if self.alive:
            with contextlib.suppress(ProcessLookupError):
                os.kill(self.pid, number)


def identify(pid: int) -> ProcessName | None:
    """Return the identity of a running process, or None if it is absent or a zombie."""
    try:
        stat = Path(f"/proc/{pid}/stat").read_text()
    except FileNotFoundError, ProcessLookupError:
        return None
    start = start_ticks(stat)
    return ProcessName(pid, f"{_BOOT_ID.read_text().strip()}/{start}") if start else None


def start_ticks(stat: str) -> str:
    """Return the start time in a line of /proc/PID/stat, or "" for a zombie.

    The program's name, in parentheses, may itself contain parentheses and spaces.
    """
    fields = stat.rpartition(")")[2].split()
    return "" if fields[_STATE] == "Z" else fields[_START]


def own_name() -> ProcessName:
    """Return the identity of this process."""
    name = identify(os.getpid())
    assert name is not None
    return name
