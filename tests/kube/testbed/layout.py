"""The versions, names, addresses and folders of a testbed.

The addresses exist only inside a cluster's namespaces, so two clusters on one host may use the same
ones. Everything visible on the host carries `PREFIX`: cgroups, the folder of running clusters, and
image names.
"""

import hashlib
import os
import shutil
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

KUBERNETES_VERSION = "1.34.3"
PREFIX = "parti-kube"

REPOSITORY = Path(__file__).resolve().parents[3]
TOOLS = REPOSITORY / "tests" / "kube" / "tools"

# Every running cluster has a file here. A reboot stops the clusters and empties the folder.
RUNNING = Path("/run") / PREFIX

HUB = "hub"
HUB_IP = "10.200.0.1"
API_PORT = 6443
PODS = "10.244.0.0/16"
SERVICES = "10.96.0.0/16"
FIRST_SERVICE_IP = "10.96.0.1"
CLUSTER_DOMAIN = "cluster.local"
NODES_MAX = 9

VOLUMES = "volumes"
# A cluster of three nodes with parti's images takes 3 GB, and its programs 2.
RUN_BYTES_FREE = 12 << 30

PAUSE_IMAGE = f"localhost/{PREFIX}-pause:1"


def node_ip(number: int) -> str:
    """Return the address of a node; the hub's is `HUB_IP`."""
    return f"10.200.0.{10 + number}"


def pod_network(number: int) -> str:
    """Return the subnet of a node's pods."""
    return f"10.244.{number}.0/24"


def cache_folder(environment: Mapping[str, str] = os.environ) -> Path:
    """Return the folder that keeps programs, the base image and image layers between runs."""
    given = environment.get("XDG_CACHE_HOME")
    parent = Path(given) if given else Path("~/.cache").expanduser()
    return parent / "parti" / "kube"


def runs_folder(memory: Path = Path("/dev/shm")) -> Path:
    """Return the folder for the clusters of test runs: in memory if enough is free, else on disk.

    Each node unpacks all images, and deleting them from a disk can take over two minutes.
    """
    try:
        room = shutil.disk_usage(memory).free
        # A tmpfs reports free space even when programs have used up the memory.
        output = Path("/proc/meminfo").read_text(encoding="ascii")
        left = int(output.partition("MemAvailable:")[2].split()[0]) << 10
    except OSError:
        return cache_folder() / "runs"
    return memory / PREFIX if min(room, left) >= RUN_BYTES_FREE else cache_folder() / "runs"


def new_run(name: str, runs: Path) -> Path:
    """Return the work folder of a test run. Its volumes are always on disk, where fsync is real."""
    workdir, disk = runs / name, cache_folder() / "runs" / f"{name}-{VOLUMES}"
    if runs != disk.parent:
        for folder in (workdir, disk):
            folder.mkdir(parents=True, exist_ok=True)
        if not (workdir / VOLUMES).exists():
            (workdir / VOLUMES).symlink_to(disk)
    return workdir


def identity(workdir: Path) -> str:
    """Return the cluster's id, which names its cgroups and its file in `RUNNING`."""
    return f"{PREFIX}-{hashlib.sha256(str(workdir).encode()).hexdigest()[:8]}"


@dataclass(frozen=True, slots=True)
class Folders:
    """The paths of one cluster below its work folder."""

    workdir: Path

    @property
    def state(self) -> Path:
        """The state file."""
        return self.workdir / "cluster.json"

    @property
    def certificates(self) -> Path:
        """Keys and certificates."""
        return self.workdir / "pki"

    @property
    def settings(self) -> Path:
        """Configuration of the daemons."""
        return self.workdir / "conf"

    @property
    def volumes(self) -> Path:
        """Data of persistent volumes; on a disk also where the work folder is in memory."""
        return (self.workdir / VOLUMES).resolve()

    @property
    def kubeconfig(self) -> Path:
        """The administrator's kubeconfig, for use on the host."""
        return self.workdir / "kubeconfig"

    @property
    def forwarder_log(self) -> Path:
        """The log of the forwarder on the host."""
        return self.workdir / "forwarder.log"

    def machine(self, name: str) -> Path:
        """Return the folder with a machine's data and logs."""
        return self.workdir / "machines" / name

    def log(self, name: str, daemon: str = "init") -> Path:
        """Return the log file of a machine's daemon."""
        return self.machine(name) / "log" / f"{daemon}.log"
