"""How the programs in other languages that speak HTTP with a sidecar are built."""

import hashlib
import os
import shutil
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from typing import Final

from tests.kube.testbed.commands import run

ROOT: Final = Path(__file__).parents[2]
BUILD_S: Final = 1_200.0
_TYPESCRIPT: Final = ("typescript@7.1.2", "@types/node@26.6.13")


def _go(source: Path, target: Path) -> None:
    command = ["go", "build", "-trimpath", "-o", str(target), "main.go"]
    run(command, environment={**os.environ, "CGO_ENABLED": "0"}, folder=source, deadline_s=BUILD_S)


def _rust(source: Path, target: Path) -> None:
    work = target.with_name("target")
    run(["cargo", "build", "--locked", "--target-dir", work], folder=source, deadline_s=BUILD_S)
    shutil.move(work / "debug" / "hello", target)
    shutil.rmtree(work)


def _typescript(source: Path, target: Path) -> None:
    """Type-check and compile a TypeScript program into the folder `target`."""
    shutil.copytree(source, target)
    install = ["npm", "install", "--prefix=.", "--ignore-scripts", "--no-audit", *_TYPESCRIPT]
    run(install, folder=target, deadline_s=BUILD_S)
    flags = ["--strict", "--skipLibCheck", "--module", "nodenext", "--types", "node", "app.mts"]
    run([target / "node_modules/.bin/tsc", *flags], folder=target, deadline_s=BUILD_S)
    shutil.rmtree(target / "node_modules")


def _java(source: Path, target: Path) -> None:
    """Compile a Java program into the folder `target`."""
    run(["javac", "-d", target, source / "Hello.java"], deadline_s=BUILD_S)


_SOURCES: Final = {
    "hello-go": (_go, "examples/http/go"),
    "hello-typescript": (_typescript, "examples/http/typescript"),
    "http-background": (_typescript, "examples/http/background"),
    "hello-java": (_java, "examples/http/java"),
    "hello-rust": (_rust, "examples/http/rust"),
    "http-ledger": (_go, "tests/process/http_workers/ledger"),
}


def _build(name: str, home: Path) -> None:
    build, folder = _SOURCES[name]
    build(ROOT / folder, home / name)


def recipes() -> Iterator[tuple[str, str, Callable[[Path], None]]]:
    """Name, version and build of each; the version changes with its source."""
    for name, (build, folder) in _SOURCES.items():
        paths = sorted([*(ROOT / folder).glob("*"), *(ROOT / folder).glob("src/*")])
        digest = hashlib.sha256(b"".join(path.read_bytes() for path in paths if path.is_file()))
        if build is _typescript:
            digest.update(" ".join(_TYPESCRIPT).encode())
        yield name, digest.hexdigest()[:12], partial(_build, name)
