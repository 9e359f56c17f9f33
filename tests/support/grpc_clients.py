"""Builds the clients in `tests/support/programs/grpc_clients` that need npm or Maven."""

import hashlib
import shutil
from pathlib import Path

from tests.kube.testbed.commands import run

SOURCES = Path(__file__).parent / "programs" / "grpc_clients"
GRPC_JS = "@grpc/grpc-js@1.14.7"
BUILD_S = 1_200.0
_COPY_JARS = "org.apache.maven.plugins:maven-dependency-plugin:3.11.0:copy-dependencies"


def version(language: str) -> str:
    """Return a hash of all inputs of the build."""
    files = [*sorted((SOURCES / language).iterdir()), Path(__file__)]
    return hashlib.sha256(b"".join(map(Path.read_bytes, files))).hexdigest()[:12]


def build_js(npm: Path, target: Path) -> None:
    """Put `client.js` and its packages into the folder `target`."""
    shutil.copytree(SOURCES / "js", target)
    install = [npm, "install", "--prefix=.", "--ignore-scripts", "--no-audit", GRPC_JS]
    run(install, folder=target, deadline_s=BUILD_S)


def build_java(maven: Path, target: Path) -> None:
    """Put the classes `Client` and `Server` and their jars into the folder `target`."""
    shutil.copytree(SOURCES / "java", target)
    run([maven, "-q", "-B", _COPY_JARS, "-DoutputDirectory=."], folder=target, deadline_s=BUILD_S)
    run(["javac", "-cp", "*", "Client.java", "Server.java"], folder=target, deadline_s=BUILD_S)
