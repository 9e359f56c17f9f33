"""CPU limits as Kubernetes sets them, with cgroups of version 1 or 2."""

import os
from collections.abc import AsyncIterator, Iterable
from contextlib import asynccontextmanager, suppress
from pathlib import Path

from tests.support.waiting import eventually

MOUNT = Path("/sys/fs/cgroup")
PERIOD_US = 100_000


def cpu_root(mount: Path = MOUNT) -> Path | None:
    """Return the folder in which this process can make groups with a CPU limit, or None."""
    controllers = mount / "cgroup.subtree_control"
    if controllers.exists():
        root = mount if "cpu" in controllers.read_text().split() else None
    else:
        root = mount / "cpu" if (mount / "cpu" / "cpu.cfs_quota_us").exists() else None
    return root if root and os.access(root, os.W_OK) else None


def set_limit(group: Path, millicores: int) -> None:
    """Limit a group and those below it; 0 removes the limit."""
    quota_us = millicores * PERIOD_US // 1000
    if (group / "cpu.max").exists():
        (group / "cpu.max").write_text(f"{quota_us or 'max'} {PERIOD_US}")
    else:
        (group / "cpu.cfs_period_us").write_text(str(PERIOD_US))
        (group / "cpu.cfs_quota_us").write_text(str(quota_us or -1))


@asynccontextmanager
async def cpu_groups(names: Iterable[str]) -> AsyncIterator[Path]:
    """Yield a group with a child of each name, and remove all once their processes have ended.

    The group has a high weight, so that it gets its quota on a busy machine too.
    """
    root = cpu_root()
    assert root is not None, "this needs the right to make cgroups with the CPU controller"
    parent = root / f"parti-cpu-{os.getpid()}"
    parent.mkdir()
    try:
        if (parent / "cpu.weight").exists():
            (parent / "cpu.weight").write_text("5000")
            (parent / "cgroup.subtree_control").write_text("+cpu")
        else:
            (parent / "cpu.shares").write_text("51200")
        for name in names:
            (parent / name).mkdir()
        yield parent
    finally:
        await eventually(lambda: _removed(parent), f"{parent} is empty")


def _removed(parent: Path) -> bool:
    for group in (*filter(Path.is_dir, parent.iterdir()), parent):
        with suppress(OSError):
            group.rmdir()
    return not parent.exists()
