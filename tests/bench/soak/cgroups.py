"""Memory cgroups below this process's own, so that any limit on this process still covers them.

With cgroups v2, a group that holds processes cannot give the memory controller to its children,
unless it is the root. So only v1 is used, and elsewhere the containers run without a limit.
"""

import os
import re
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from pathlib import Path

from tests.support.waiting import eventually


def own_group() -> Path | None:
    """Return this process's memory cgroup, or None if it cannot create groups there."""
    found = re.search(r"^\d+:memory:/(.*)", Path("/proc/self/cgroup").read_text(), re.MULTILINE)
    group = found and Path("/sys/fs/cgroup/memory", found[1])
    return group if group and os.access(group, os.W_OK) else None


@asynccontextmanager
async def limited_group(name: str, limit_bytes: int) -> AsyncIterator[Path | None]:
    """Yield a new group if possible, and remove it once its processes have ended."""
    if (parent := own_group()) is None:
        yield None
        return
    group = parent / f"parti-soak-{os.getpid()}-{name}"
    group.mkdir()
    try:
        (group / "memory.limit_in_bytes").write_text(str(limit_bytes))
        (group / "memory.swappiness").write_text("0")  # pods have no swap
        yield group
    finally:
        await eventually(lambda: _removed(group), f"{group} is empty")


def _removed(group: Path) -> bool:
    with suppress(OSError):
        group.rmdir()
    return not group.exists()


def entering(group: Path) -> list[str]:
    """Return the prefix that runs a command in the group, from its first allocation on."""
    return ["sh", "-c", 'echo $$ > "$0" && exec "$@"', str(group / "cgroup.procs")]


def kills(group: Path) -> int:
    """Return how many of the group's processes the kernel has killed for memory."""
    return int(re.search(r"oom_kill (\d+)", (group / "memory.oom_control").read_text())[1])
