"""The testbed's requirements of the host: root, namespaces, packages and kernel settings."""

import json
import os
import platform
import re
import shutil
import time
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from pathlib import Path

from tests.kube.testbed import cgroups, layout, programs
from tests.kube.testbed.commands import TestbedError, run, say, succeeds

CNI_FOLDERS = (Path("/usr/lib/cni"), Path("/opt/cni/bin"))
INSTALL_DEADLINE_S = 600.0
LOCK_DEADLINE_S = 900.0
LOCK_POLL_S = 5.0
_LOCKED = re.compile(r"Could not get lock|Unable to (acquire|lock)")
INOTIFY_INSTANCES = 1024
_DEBIAN_KEYS = "/usr/share/keyrings/debian-archive-keyring.gpg"
# A machine mounts its own /var and /run, which hides the host's files there.
_HIDDEN = (Path("/var"), Path("/run"))
_NAMESPACES = ("--mount", "--net", "--pid", "--fork", "--uts", "--ipc")
# A machine's first mounts, tried in throwaway namespaces.
_PROBE = """
mount -t tmpfs tmpfs /mnt
mkdir /mnt/lower /mnt/upper /mnt/work /mnt/merged
mount -t overlay -o lowerdir=/mnt/lower,upperdir=/mnt/upper,workdir=/mnt/work overlay /mnt/merged
"""
_INOTIFY = "fs/inotify/max_user_instances"
# The kubelet writes these for the whole host; the last `down` puts the old values back.
TOUCHED_SETTINGS = (
    "vm/overcommit_memory",
    "vm/panic_on_oom",
    "kernel/panic",
    "kernel/panic_on_oops",
    "kernel/keys/root_maxkeys",
    "kernel/keys/root_maxbytes",
    _INOTIFY,
)


@dataclass(frozen=True, slots=True)
class Need:
    """A required program or file, and the distribution package that provides it."""

    what: str
    package: str


NEEDS = (
    Need("unshare", "util-linux"),
    Need("nsenter", "util-linux"),
    Need("ip", "iproute2"),
    Need("iptables", "iptables"),
    Need("conntrack", "conntrack"),
    Need("openssl", "openssl"),
    Need("containerd", "containerd"),
    Need("ctr", "containerd"),
    Need("runc", "runc"),
    Need("CNI plugins", "containernetworking-plugins"),
    Need("buildah", "buildah"),
    Need("debootstrap", "debootstrap"),
    Need(_DEBIAN_KEYS, "debian-archive-keyring"),
)


def cni_folder() -> Path | None:
    """Return the folder of the CNI plugins, or None."""
    return next((folder for folder in CNI_FOLDERS if (folder / "ptp").exists()), None)


def _present(what: str) -> bool:
    if what.startswith("/"):
        return Path(what).exists()
    return cni_folder() is not None if what == "CNI plugins" else shutil.which(what) is not None


def missing_packages(present: Callable[[str], bool] = _present) -> list[str]:
    """Return the required packages that are not installed."""
    return sorted({need.package for need in NEEDS if not present(need.what)})


def hidden(paths: Iterable[Path]) -> list[Path]:
    """Return the paths that a machine would not see."""
    return [path for path in paths if any(path.is_relative_to(top) for top in _HIDDEN)]


def obstacle() -> str:
    """Return the reason why no testbed can run on this host, or "" if one can."""
    if platform.system() != "Linux":
        return f"the testbed needs Linux, this is {platform.system()}"
    if os.geteuid():
        return "the testbed needs root: it makes namespaces and cgroups"
    if bad := hidden([layout.cache_folder(), layout.REPOSITORY]):
        return f"{bad[0]} lies under /var or /run, which the testbed's machines have of their own"
    if reason := programs.obstacle():
        return reason
    if (packages := missing_packages()) and not shutil.which("apt-get"):
        return f"the testbed lacks the packages {', '.join(packages)}, and there is no apt-get"
    if not cgroups.writable():
        return "the testbed needs cgroups it can write to, and this machine has none"
    if not succeeds(["unshare", *_NAMESPACES, "sh", "-e", "-c", _PROBE]):
        return "the testbed needs namespaces and overlay mounts, which this machine refuses"
    return ""


def check(workdir: Path) -> None:
    """Raise TestbedError if the host or the work folder is unsuitable."""
    if reason := obstacle():
        raise TestbedError(reason)
    if hidden([workdir]):
        raise TestbedError(f"{workdir} must not lie under /var or /run: machines have their own")


def install_packages() -> None:
    """Install what is missing from the distribution."""
    packages = missing_packages()
    if not packages:
        return
    if os.geteuid() or not shutil.which("apt-get"):
        raise TestbedError(f"install the packages {', '.join(packages)}")
    say(f"installing {', '.join(packages)} (up to 2 min)")
    apt_get("update")
    apt_get("install", "--yes", "--no-install-recommends", *packages)
    if still := missing_packages():
        raise TestbedError(f"apt-get installed them, and still missing: {', '.join(still)}")


def apt_get(*arguments: str, wait_s: float = LOCK_DEADLINE_S, poll_s: float = LOCK_POLL_S) -> None:
    """Run apt-get, retrying while another process, such as an automatic upgrade, holds its lock."""
    quiet = {**os.environ, "DEBIAN_FRONTEND": "noninteractive", "LC_ALL": "C"}
    end = time.monotonic() + wait_s
    announced = False
    while True:
        try:
            run(
                ["apt-get", *arguments],
                environment=quiet,
                deadline_s=INSTALL_DEADLINE_S,
                patient=True,
            )
        except TestbedError as error:
            if not _LOCKED.search(str(error)) or time.monotonic() > end:
                raise
        else:
            return
        if not announced:
            say(f"another program holds the lock of apt; waiting up to {wait_s / 60:.0f} min")
        announced = True
        time.sleep(poll_s)


def _settings_note() -> Path:
    return layout.RUNNING / "sysctls"


def prepare_settings() -> None:
    """Save the host's kernel settings before a kubelet changes them, and raise the inotify
    limit.
    """
    note = _settings_note()
    if not note.exists():
        note.parent.mkdir(parents=True, exist_ok=True)
        found = {name: Path("/proc/sys", name).read_text().strip() for name in TOUCHED_SETTINGS}
        fresh = note.with_suffix(".new")
        fresh.write_text(json.dumps(found))
        fresh.replace(note)
    # Each kubelet and containerd uses dozens; the usual 128 runs out at the second node.
    limit = Path("/proc/sys", _INOTIFY)
    limit.write_text(str(max(INOTIFY_INSTANCES, int(limit.read_text()))))


def restore_settings() -> None:
    """Put the kernel settings back, once no cluster is left on this host."""
    note = _settings_note()
    if note.exists() and not any(layout.RUNNING.glob("*.json")):
        for name, value in json.loads(note.read_text()).items():
            Path("/proc/sys", name).write_text(value)
        note.unlink()
