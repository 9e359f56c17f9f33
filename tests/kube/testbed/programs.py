"""The cluster's programs: Kubernetes and Helm from conda-forge, the others from `tests/kube/tools`.

They are cached under a hash of the versions and sources, so a machine without Go or micromamba only
needs a copy of the cache folder.

etcd and CoreDNS are built because the packaged ones are years older than this Kubernetes. For
example, its apiserver serves consistent reads from its cache only with etcd 3.4.31 or later.
"""

import hashlib
import os
import platform
import shutil
import tempfile
import time
from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path

from tests.kube.testbed import conda, layout
from tests.kube.testbed.commands import PATIENT_MAX_S, TestbedError, run, say
from tests.kube.testbed.state import locked

BUILD_DEADLINE_S = 20 * 60.0
OTHERS_KEPT = 1
_SOURCES = frozenset({".go", ".mod", ".sum"})
PACKAGES = (
    *(f"kubernetes-{part}={layout.KUBERNETES_VERSION}" for part in ("server", "node", "client")),
    "kubernetes-helm=4.2.0",
)
# The kubelet is linked dynamically. It runs on a node, which sees the host's libraries.
PACKAGED = (
    "kube-apiserver",
    "kube-controller-manager",
    "kube-scheduler",
    "kube-proxy",
    "kubelet",
    "kubectl",
    "helm",
)


@dataclass(frozen=True, slots=True)
class Step:
    """A program to build: its module and package, and its build time with an empty cache."""

    program: str
    module: str
    package: str
    expected: str


STEPS = (
    Step("pause", "pause", ".", "1 s"),
    # Its package is called "server", which would also name the file.
    Step("etcd", "etcd", "go.etcd.io/etcd/server/v3", "1 min"),
    Step("coredns", "dns", ".", "3 min"),
)
PROGRAMS = (*PACKAGED, *(step.program for step in STEPS))


def cache_key(sources: Iterable[tuple[str, bytes]], packages: Iterable[str], machine: str) -> str:
    """Return a hash of all build inputs."""
    digest = hashlib.sha256(f"{' '.join(packages)}\0{machine}\0".encode())
    for name, content in sorted(sources):
        digest.update(f"{name}\0{len(content)}\0".encode())
        digest.update(content)
    return digest.hexdigest()[:16]


def programs_folder() -> Path:
    """Return the cache folder for this checkout's programs, which may not be built yet."""
    sources = [
        (str(path.relative_to(layout.TOOLS)), path.read_bytes())
        for path in layout.TOOLS.rglob("*")
        if path.suffix in _SOURCES
    ]
    return layout.cache_folder() / "programs" / cache_key(sources, PACKAGES, platform.machine())


def are_built() -> bool:
    """Return whether all programs are there."""
    return not _missing()


def obstacle() -> str:
    """Return the reason why the missing programs cannot be had, or "" if they can."""
    missing = _missing()
    if missing.intersection(PACKAGED) and not shutil.which("micromamba"):
        return "the testbed takes Kubernetes and Helm from conda-forge: install micromamba"
    if (unbuilt := missing.difference(PACKAGED)) and not shutil.which("go"):
        return f"the testbed builds {', '.join(sorted(unbuilt))} from source: install Go"
    return ""


def _missing() -> set[str]:
    folder = programs_folder()
    return {name for name in PROGRAMS if not (folder / name).is_file()}


def build() -> Path:
    """Install or build the missing programs and return their folder."""
    folder = programs_folder()
    if are_built():
        return folder
    if reason := obstacle():
        raise TestbedError(reason)
    with locked(layout.cache_folder() / "build.lock", PATIENT_MAX_S):
        folder.mkdir(parents=True, exist_ok=True)
        if _missing().intersection(PACKAGED):
            say(f"installing Kubernetes {layout.KUBERNETES_VERSION} and Helm (up to 1 min)")
            conda.install(PACKAGES, PACKAGED, folder)
        missing = [step for step in STEPS if not (folder / step.program).is_file()]
        for number, step in enumerate(missing, 1):
            say(f"building {step.program} ({number} of {len(missing)}; up to {step.expected})")
            _build(step, folder)
        for old in superseded(folder.parent.iterdir(), folder):
            shutil.rmtree(old)
    return folder


def superseded(folders: Iterable[Path], current: Path) -> list[Path]:
    """Return the cache folders to delete: all but the current one and the newest other one.

    One other is kept because two checkouts on a machine may have different modules.
    """
    others = [folder for folder in folders if folder != current]
    others.sort(key=lambda folder: folder.stat().st_mtime, reverse=True)
    return others[OTHERS_KEPT:]


def _build(step: Step, folder: Path) -> None:
    began = time.monotonic()
    with tempfile.TemporaryDirectory(dir=folder, prefix="unfinished-") as scratch:
        fresh = Path(scratch) / step.program
        run(
            ["go", "build", "-trimpath", "-ldflags=-s -w", "-o", fresh, step.package],
            folder=layout.TOOLS / step.module,
            # pause runs in an empty image, so it must be linked statically.
            environment={**os.environ, "CGO_ENABLED": "0"},
            deadline_s=BUILD_DEADLINE_S,
            patient=True,
        )
        fresh.replace(folder / step.program)
    say(f"built {step.program} in {time.monotonic() - began:.0f} s")
