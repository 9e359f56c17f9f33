"""A private Docker engine for tests, which has the testbed's stand-in for `python:3.15-slim`.

    with docker_engine(tmp_path / "docker") as docker:
        run(["make", "images", "COMPILE=0"], environment=docker.environment)
        docker.run("image", "inspect", name)

The engine has its own socket, data, processes and mounts. It has no bridge and cannot find
iptables, so builds use the host's network. It reaches only registries on loopback.
"""

import json
import os
import shutil
import socket
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path

from tests.kube import clusters
from tests.kube.testbed import buildah, cgroups, host, layout
from tests.kube.testbed.commands import TestbedError, run, tail, wait_for
from tests.programs import BUILD_S, REQUIRED, Built
from tests.support.optional import cannot, require_external

BASE = "python:3.15-slim"
START_S = 120.0
# Debian 12's Docker predates buildx. The programs of this suite run on Debian 12's C library.
_SUITE = "forky"
_PACKAGES = ("docker.io", "docker-cli", "docker-buildx", "containerd", "kind")
# The engine would leave sockets in /run, and its containerd a folder in /opt.
_START = 'mount -t tmpfs run /run; mount -t tmpfs opt /opt; PATH="$0" exec dockerd "$@"'
_CLIENT = """#!/bin/sh
case "$1 $2" in
  "build "*) shift; set -- build --network=host "$@" ;;
  "buildx build") shift 2; set -- buildx build --network=host "$@" ;;
esac
exec "{docker}" "$@"
"""


@dataclass(frozen=True, slots=True)
class Docker:
    """A running engine. In `environment`, the command `docker` is its client."""

    environment: dict[str, str]
    cgroup: str  # holds the engine, its builds and its containers

    def run(self, *arguments: str | Path, deadline_s: float = BUILD_S) -> str:
        """Run the client and return its stdout."""
        return run(["docker", *arguments], environment=self.environment, deadline_s=deadline_s)


def _unpack(home: Path) -> None:
    """Unpack the packages without installing them, so that the host's apt and Docker stay."""
    (home / "apt/lists/partial").mkdir(parents=True)
    if not (mirror := "".join(buildah.mirror())):
        raise TestbedError("it comes from Debian's archive, and apt has no source for Debian 12")
    keys = "/usr/share/keyrings/debian-archive-keyring.gpg"
    (home / "apt/sources.list").write_text(f"deb [signed-by={keys}] {mirror} {_SUITE} main\n")
    places = {
        "Etc::sourcelist": home / "apt/sources.list",
        "Etc::sourceparts": "-",
        "State::lists": home / "apt/lists",
        "State::status": os.devnull,
        "Cache": home / "apt",
    }
    apt = ["apt-get", *(f"--option=Dir::{name}={path}" for name, path in places.items())]
    run([*apt, "update"], deadline_s=BUILD_S)
    run([*apt, "download", *_PACKAGES], folder=home / "apt", deadline_s=BUILD_S)
    for package in home.glob("apt/*.deb"):
        run(["dpkg", "--extract", package, home / "docker"], deadline_s=BUILD_S)
    shutil.rmtree(home / "apt")


def unpacked() -> Path:
    """Return the folder whose `bin` has the client, containerd 2 and kind. Skips if that fails."""
    require_external("docker")
    try:
        return Built(_SUITE, _unpack).get("docker") / "usr"
    except (TestbedError, OSError) as error:
        cannot(f"Docker is not available: {error}", demanded_by=REQUIRED)


@contextmanager
def docker_engine(folder: Path) -> Iterator[Docker]:
    """Run an engine whose images and build cache stay in `folder`. Skips if none can run here."""
    if reason := host.obstacle():
        clusters.cannot(f"Docker cannot run here: {reason}")
    if Path("/sys/class/net/docker0").exists():
        clusters.cannot("an engine without a bridge would delete the bridge of the host's Docker")
    host.install_packages()
    programs = unpacked()
    folder = folder.resolve()
    folder.mkdir(parents=True, exist_ok=True)
    group = layout.identity(folder)
    with ExitStack() as stack:
        # The path of a socket must be short.
        scratch = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="docker-")))
        # The engine's proxy never listens, so it refuses every registry. Go exempts loopback.
        refuser = stack.enter_context(socket.socket())
        refuser.bind(("127.0.0.1", 0))
        proxy = f"http://127.0.0.1:{refuser.getsockname()[1]}"
        cgroups.make(f"{group}/engine")
        stack.callback(cgroups.remove, group)
        settings = {
            "hosts": [f"unix://{scratch}/socket"],
            "data-root": str(folder / "data"),
            "cgroup-parent": f"/{group}",
            "exec-opts": ["native.cgroupdriver=cgroupfs"],
            "bridge": "none",
            **dict.fromkeys(("iptables", "ip6tables", "ip-forward", "ip-masq"), False),
            "proxies": {"http-proxy": proxy, "https-proxy": proxy},
        }
        stack.enter_context(_daemon(programs, settings, scratch, folder / "log", f"{group}/engine"))
        docker = Docker(_client_environment(programs, scratch), group)
        _load_base(docker, folder)
        yield docker


@contextmanager
def _daemon(programs: Path, settings: dict, scratch: Path, log: Path, group: str) -> Iterator[None]:
    """Run dockerd as the first process of a namespace, so that all its children end with it."""
    (scratch / "daemon.json").write_text(json.dumps(settings))
    (scratch / "runc").symlink_to(shutil.which("runc"))
    path = f"{programs}/sbin:{programs}/bin:{scratch}"
    command = ["unshare", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"]
    command += ["sh", "-e", "-c", _START, path, f"--config-file={scratch}/daemon.json"]
    with (
        log.open("w") as output,
        subprocess.Popen(
            command,
            env={"PATH": os.environ["PATH"]},
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=output,
            preexec_fn=lambda: cgroups.join(group),  # noqa: PLW1509
        ) as process,
    ):

        def listens() -> bool:
            if process.poll() is not None:
                raise TestbedError(f"dockerd has exited:\n{tail(log)}")
            return "API listen on" in log.read_text(errors="replace")

        try:
            wait_for(listens, START_S, "dockerd", seen=lambda: tail(log))
            yield
        finally:
            process.kill()


def _client_environment(programs: Path, scratch: Path) -> dict[str, str]:
    """Return an environment whose `docker` knows neither the user's contexts nor their logins."""
    (client := scratch / "client").mkdir()
    (client / "docker").write_text(_CLIENT.format(docker=programs / "bin/docker"))
    (client / "docker").chmod(0o755)
    (client / "cli-plugins").symlink_to(programs / "libexec/docker/cli-plugins")
    others = ("DOCKER_", "BUILDX_", "BUILDKIT_", "ENGINE")
    return {name: value for name, value in os.environ.items() if not name.startswith(others)} | {
        "PATH": f"{client}:{os.environ['PATH']}",
        "DOCKER_HOST": f"unix://{scratch}/socket",
        "DOCKER_CONFIG": str(client),
    }


def _load_base(docker: Docker, folder: Path) -> None:
    """Load the base image, for which BuildKit then asks no registry."""
    if not docker.run("images", "--quiet", buildah.BASE_IMAGE):
        with tempfile.TemporaryDirectory(dir=folder) as scratch:
            docker.run("load", "--input", buildah.export_base(Path(scratch)))
    docker.run("tag", buildah.BASE_IMAGE, BASE)
