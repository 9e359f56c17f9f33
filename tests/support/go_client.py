"""Builds `examples/grpc-go` as the manual says: plain `protoc`, without mapped imports."""

import hashlib
import os
import shutil
import sys
from pathlib import Path

from tests.kube.testbed.commands import run

ROOT = Path(__file__).parents[2]
EXAMPLE = ROOT / "examples" / "grpc-go"
PROTOS = ("parti/v1/app.proto", "parti/v1/errors.proto", "parti/v1/kv.proto")
OPTIONS = ("--go_out=paths=source_relative:.", "--go-grpc_out=paths=source_relative:.")
INSTALL = ("go", "install", "tool")
SOURCES = [EXAMPLE / name for name in ("main.go", "go.mod", "go.sum")]
BUILD_S = 1_200.0


def version() -> str:
    """Return a hash of all inputs of the build."""
    files = [*SOURCES, *(ROOT / "proto" / name for name in PROTOS)]
    return hashlib.sha256(b"".join(map(Path.read_bytes, files))).hexdigest()[:12]


def build(home: Path) -> None:
    for source in SOURCES:
        shutil.copy(source, home)
    path = f"{home}{os.pathsep}{os.environ['PATH']}"
    environment = {**os.environ, "GOBIN": str(home), "CGO_ENABLED": "0", "PATH": path}
    environment["GOFLAGS"] = f"{os.environ.get('GOFLAGS', '')} -trimpath"
    for command in (
        list(INSTALL),
        [sys.executable, "-m", "grpc_tools.protoc", f"-I{ROOT / 'proto'}", *OPTIONS, *PROTOS],
        ["go", "build", "-o", "grpc-go", "."],
    ):
        run(command, environment=environment, folder=home, deadline_s=BUILD_S)
