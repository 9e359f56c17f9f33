"""Install parti with the newest packages that it allows, and try it.

`make dependencies` runs this. In one temporary environment, a local cluster starts, a message
reaches an application and the store keeps a value. In another, every module of the operator is
imported. Warnings are errors there, as they announce future breaks.

The operator is tried apart, since its packages ask for newer ones of the others.
"""

import os
import subprocess
import sys
import tempfile
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
TIMEOUT_S = 600
CLIENTS = ("nats", "redis", "kafka", "postgres")  # modules of the SDK import these extras
# The SDK imports its modules for gevent only in a program that has loaded gevent itself.
IMPORTS = """
import importlib, pkgutil, sys
for name in sys.argv[1:]:
    package = importlib.import_module(name)
    for module in pkgutil.walk_packages(package.__path__, f"{name}."):
        if not module.name.endswith(("__main__", "gevent_support", "gevent_locks")):
            importlib.import_module(module.name)
"""
# gRPC's fork hooks log a line for each program, also when they do not abort it.
UNDER_GEVENT = """
from gevent import monkey; monkey.patch_all()
import os, subprocess
os.environ.pop("GRPC_VERBOSITY", None)
os.dup2(1, 2)
import parti
with parti.SyncClient() as client:
    for _ in range(50):
        client.send(key="bob")
        subprocess.run(["printf", "."], check=True)
"""
VERSIONS = """
import re, sys
from importlib import metadata
for each in sorted(metadata.requires("parti"), key=str.lower):
    name, marker = re.match(r"[\\w-]+", each)[0], each.partition("extra == ")[2].strip("'\\"")
    if marker in ("", *sys.argv[1:]):
        print(name, metadata.version(name), sep="==")
"""


class Environment:
    """A virtual environment with one set of packages."""

    def __init__(self, folder: Path) -> None:
        folder.mkdir()
        self.folder = folder
        self._programs = folder / "venv" / "bin"

    def install(self, wheel: Path, extras: tuple[str, ...]) -> None:
        """Install the dependencies that `pyproject.toml` names, then parti itself."""
        self._uv("venv", "--python", sys.executable, str(self.folder / "venv"))
        named = ("-r", str(ROOT / "pyproject.toml"), *(f"--extra={extra}" for extra in extras))
        self._uv("pip", "install", "--only-binary", ":all:", *named)
        self._uv("pip", "install", "--no-deps", str(wheel))
        self._uv("pip", "install", "gevent")
        self._uv("pip", "check")

    def run(self, program: str, *arguments: str) -> str:
        """Run a program of this environment and return its output. Exits if the program fails."""
        paths = os.pathsep.join((str(self._programs), os.environ["PATH"]))
        done = subprocess.run(
            [str(self._programs / program), *arguments],
            cwd=self.folder,
            env={"PATH": paths, "HOME": str(self.folder), "GRPC_VERBOSITY": "ERROR"},
            capture_output=True,
            text=True,
            timeout=TIMEOUT_S,
            check=False,
        )
        if done.returncode:
            raise SystemExit(f"{program} {' '.join(arguments)} failed:\n{done.stdout}{done.stderr}")
        return done.stdout

    def _uv(self, *arguments: str) -> None:
        command = [str(Path(sys.executable).with_name("uv")), "--quiet", *arguments]
        environment = {**os.environ, "VIRTUAL_ENV": str(self.folder / "venv")}
        subprocess.run(command, env=environment, check=True, timeout=TIMEOUT_S)


def try_sidecar(environment: Environment) -> None:
    """Use SDK, CLI and sidecar once."""
    packages = ("parti", "parti_cli", "parti_sidecar")
    environment.run("python", "-W", "error", "-c", IMPORTS, *packages)
    worker = f"python -W error {ROOT / 'examples/hello/app.py'}"
    environment.run("parti", "dev", "up", "-n", "2", "--partitions", "8", "--worker", worker)
    try:
        beside = ("dev", "run", "--", "parti")
        output = environment.run("parti", *beside, "send", "--key", "alice", "hello")
        assert "visit 1 of alice" in output, output
        environment.run("parti", *beside, "kv", "put", "color", "blue")
        assert environment.run("parti", *beside, "kv", "get", "color") == "blue"
        environment.run("parti", *beside, "lock", "night", "--", "true")
        assert "leader" in environment.run("parti", *beside, "members")
        output = environment.run("parti", "dev", "run", "--", "python", "-c", UNDER_GEVENT)
        assert output == "." * 50, output
        logs = environment.run("parti", "dev", "logs")
        assert "Unknown experiment" not in logs, logs
    finally:
        environment.run("parti", "dev", "down")


def try_operator(environment: Environment) -> None:
    """Import every module of the operator. Running it would need a Kubernetes."""
    environment.run("python", "-W", "error", "-c", IMPORTS, "parti_operator")
    environment.run("parti-operator", "--version")


def main() -> None:
    """Try each extra with the newest packages, and print their versions."""
    trials = {("sidecar", *CLIENTS): try_sidecar, ("operator",): try_operator}
    with tempfile.TemporaryDirectory() as scratch:
        build = [sys.executable, "-m", "hatchling", "build", "-t", "wheel", "-d", scratch]
        subprocess.run(build, cwd=ROOT, check=True, timeout=TIMEOUT_S, capture_output=True)
        (wheel,) = Path(scratch).glob("*.whl")
        for extras, trial in trials.items():
            environment = Environment(Path(scratch) / extras[0])
            environment.install(wheel, extras)
            trial(environment)
            versions = " ".join(environment.run("python", "-c", VERSIONS, *extras).split())
            sys.stdout.write(f"{extras[0]} works with the newest packages: {versions}\n")


if __name__ == "__main__":
    main()
