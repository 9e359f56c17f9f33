"""Measures and caps the memory of a sidecar's process (Linux only)."""

import re
import resource
from pathlib import Path

MEMORY_BYTES_MAX = 256 << 20  # the recommended memory of a sidecar


def peak_bytes(pid: int) -> int:
    """Return the peak resident memory of the process."""
    return _status_bytes(pid, "VmHWM")


def cap_memory(pid: int, later_stack_bytes: int = 0) -> None:
    """Make allocations fail once the process has grown to about MEMORY_BYTES_MAX.

    The kernel limits writable mappings, which include untouched thread stacks. So the cap is their
    current size plus the resident memory that is left, plus the stacks of threads that start later.
    """
    cap = _status_bytes(pid, "VmData") + MEMORY_BYTES_MAX - _status_bytes(pid, "VmRSS")
    cap += later_stack_bytes
    resource.prlimit(pid, resource.RLIMIT_DATA, (cap, cap))


def _status_bytes(pid: int, name: str) -> int:
    found = re.search(rf"{name}:\s*(\d+) kB", Path(f"/proc/{pid}/status").read_text())
    assert found is not None
    return int(found[1]) << 10
