"""A registry, a package index, an npm registry and a git remote, cut off from all networks.

The servers and their clients run in a network namespace that has only loopback. So a client that
falls back to its default address fails, and nothing can be published for real.
"""

import base64
import hashlib
import json
import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path

import yaml

from tests.kube.testbed.commands import succeeds, tail, wait_for
from tests.programs import program

STEP_S = 900
# The ports are free, because the namespace is new.
REGISTRY, INDEX, NPM, GIT = (f"127.0.0.1:{port}" for port in range(4001, 4005))
USER, PASSWORD = "owner", "rehearsal"
_BCRYPT = "$2b$04$stBqAOr8jgX00IUg9oK4DOJ3qpuUiBZ6MuQdo7CwoQTA4JKVsw/d."  # of PASSWORD
# Stands in for `gh release`, since nothing but GitHub has its API. The page is a folder.
_GH = """#!/bin/bash -e
page=~/page
case "$2" in
  view) [ -d $page ] || { echo "release not found" >&2; exit 1; }; cat $page/.draft ;;
  create) mkdir $page; echo true > $page/.draft
    for word; do [[ $word != --notes-file=* ]] || cp "${word#*=}" $page/.notes; done ;;
  upload) for word in "${@:4}"; do [[ $word = --* ]] || cp "$word" $page; done ;;
  edit) echo false > $page/.draft ;;
esac
[ "$2" != "$GH_FAILS" ]
"""


def _base64(data: bytes) -> str:
    return base64.b64encode(data).decode()


@dataclass(frozen=True, slots=True)
class Servers:
    """The running servers. `folder` has their data, and the clients' home folder."""

    folder: Path
    namespace: int  # the id of a process in it

    @property
    def home(self) -> Path:
        return self.folder / "home"

    @property
    def entered(self) -> list[str]:
        """The beginning of a command that runs in the namespace."""
        return ["nsenter", f"--target={self.namespace}", "--net"]

    def environment(self) -> dict[str, str]:
        """Return an environment without this machine's settings and credentials."""
        path = [self.home / "bin", program("crane").parent, os.environ["PATH"]]
        return {"PATH": os.pathsep.join(map(str, path)), "HOME": str(self.home), "LANG": "C.UTF-8"}

    def attempt(self, script: str, folder: Path, **variables: str) -> tuple[int, str]:
        """Run shell commands in the namespace. Return their exit code, and all that they print."""
        done = subprocess.run(
            [*self.entered, "bash", "-ec", script],
            cwd=folder,
            env=self.environment() | variables,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            timeout=STEP_S,
            check=False,
        )
        return done.returncode, done.stdout

    def run(self, script: str, folder: Path | None = None, **variables: str) -> str:
        """As `attempt`, for commands that must succeed."""
        code, printed = self.attempt(script, folder or self.home, **variables)
        assert code == 0, f"{script}\n{printed}"
        return printed

    def log_in(self, wrong: str = "") -> dict[str, str]:
        """Give each client its password, and a wrong one to that of the server `wrong`.

        Returns the variables of the client that takes no file.
        """
        pairs = {at: f"{USER}:{'wrong' if at == wrong else PASSWORD}" for at in _ADDRESSES}
        auths = {"auths": {REGISTRY: {"auth": _base64(pairs[REGISTRY].encode())}}}
        (self.home / ".docker").mkdir(exist_ok=True)
        (self.home / ".docker/config.json").write_text(json.dumps(auths))
        npm = f"registry=http://{NPM}\n//{NPM}/:_auth={_base64(pairs[NPM].encode())}\n"
        (self.home / ".npmrc").write_text(f"{npm}audit=false\nupdate-notifier=false\n")
        (self.home / ".git-credentials").write_text(f"http://{pairs[GIT]}@{GIT}\n")
        return {"UV_PUBLISH_USERNAME": USER, "UV_PUBLISH_PASSWORD": pairs[INDEX].split(":")[1]}


_ADDRESSES = (REGISTRY, INDEX, NPM, GIT)


def _configure(folder: Path) -> dict[str, list[str | Path]]:
    """Write the servers' settings, and return the command for each address."""
    for name in ("index", "git", "home/bin"):
        (folder / name).mkdir(parents=True)
    (folder / "home/bin/gh").write_text(_GH)
    (folder / "home/bin/gh").chmod(0o755)
    git = "[credential]\nhelper = store\n[user]\nname = Owner\nemail = owner@localhost\n"
    (folder / "home/.gitconfig").write_text(f"{git}[http]\npostBuffer = 100m\n")
    (folder / "bcrypt").write_text(f"{USER}:{_BCRYPT}\n")
    (folder / "sha").write_text(
        f"{USER}:{{SHA}}{_base64(hashlib.sha1(PASSWORD.encode()).digest())}\n"
    )
    registry = {
        "version": "0.1",
        "http": {"addr": REGISTRY},
        "storage": {"filesystem": {"rootdirectory": str(folder / "registry")}},
        "auth": {"htpasswd": {"realm": "registry", "path": str(folder / "bcrypt")}},
    }
    npm = {
        "storage": str(folder / "npm"),
        "auth": {"htpasswd": {"file": str(folder / "bcrypt"), "max_users": -1}},
        "uplinks": {},
        "packages": {"**": {"access": "$all", "publish": "$authenticated"}},
    }
    (folder / "registry.yaml").write_text(yaml.safe_dump(registry))
    (folder / "npm.yaml").write_text(yaml.safe_dump(npm))
    index = ["--host=127.0.0.1", f"--port={INDEX[-4:]}", "--disable-fallback", "--passwords=sha"]
    authorization = f"Basic {_base64(f'{USER}:{PASSWORD}'.encode())}"
    git_server = Path(__file__).with_name("git_server.py")
    return {
        REGISTRY: [program("docker-registry"), "serve", "registry.yaml"],
        INDEX: [program("pypi-server"), "run", *index, "index"],
        NPM: [program("verdaccio"), "--config", folder / "npm.yaml", "--listen", NPM],
        GIT: [sys.executable, git_server, folder / "git", GIT[-4:], authorization],
    }


@contextmanager
def running(folder: Path) -> Iterator[Servers]:
    """Start the servers, with their data in an empty folder."""
    commands = _configure(folder)
    with ExitStack() as stack:

        def start(command, **options) -> subprocess.Popen:
            process = stack.enter_context(subprocess.Popen(command, cwd=folder, **options))
            stack.callback(process.kill)
            return process

        hold = f"{program('ip')} link set lo up && echo up && exec cat"
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
        holder = start(["unshare", "--net", "sh", "-c", hold], **pipes)
        assert holder.stdout.readline() == b"up\n", "no network namespace could be made"
        servers = Servers(folder, holder.pid)
        for address, command in commands.items():
            log = stack.enter_context((folder / f"{address}.log").open("w"))
            start([*servers.entered, *command], env=servers.environment(), stdout=log, stderr=log)
        for address in commands:
            probe = [*servers.entered, "bash", "-c", f": < /dev/tcp/{address.replace(':', '/')}"]
            log = folder / f"{address}.log"
            wait_for(
                lambda probe=probe: succeeds(probe), 180, address, seen=lambda log=log: tail(log)
            )
        servers.log_in()
        yield servers
