"""Reads the CPU time and the memory of processes (Linux only)."""

import os
import time
from collections import defaultdict
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path


def cpu_s(pids: Iterable[int]) -> float:
    """Return the CPU time of the processes' running threads, to the nanosecond."""
    threads = (path for pid in pids for path in Path(f"/proc/{pid}/task").glob("*/schedstat"))
    used_ns = 0
    for path in threads:
        with suppress(FileNotFoundError, ProcessLookupError):  # the thread has just ended
            used_ns += int(path.read_text().split()[0])
    return used_ns / 1e9


def process_cpu_s(pid: int) -> float:
    """Return the CPU time of a process with its ended threads, to the nanosecond."""
    return time.clock_gettime(~pid << 3 | 2)  # the id that `clock_getcpuclockid` returns


def cpu_with_ended_s(pids: Iterable[int]) -> float:
    """Return the CPU time of the processes with their ended threads and children, in ticks."""
    ticks = sum(int(field) for pid in pids for field in _stat(pid)[11:15])
    return ticks / os.sysconf("SC_CLK_TCK")


def resident_mib(pid: int) -> float:
    pages = int(Path(f"/proc/{pid}/statm").read_text().split()[1])
    return pages * os.sysconf("SC_PAGE_SIZE") / 2**20


def resident_mb(pid: int) -> float:
    return resident_mib(pid) * 2**20 / 1e6


def descendants(parent: int) -> set[int]:
    children = defaultdict(list)
    for pid in (int(path.name) for path in Path("/proc").glob("[0-9]*")):
        if fields := _stat(pid):
            children[int(fields[1])].append(pid)
    found = list(children[parent])
    for pid in found:
        found.extend(children[pid])
    return set(found)


def _stat(pid: int) -> list[str]:
    """Return the fields of a process's `stat` file, from its state on; none if it has ended."""
    with suppress(OSError):
        return Path(f"/proc/{pid}/stat").read_text(errors="replace").rpartition(")")[2].split()
    return []
