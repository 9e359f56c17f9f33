"""Build applications with the TypeScript and Go SDKs. Each is built again when a source changes.

command = typescript_app(ROOT / "examples/shop/typescript")  # needs PORT and PARTI_URL
"""

import hashlib
import os
import shutil
from pathlib import Path
from typing import Final

from tests.kube.testbed.commands import run
from tests.programs import BUILD_S, Built, program
from tests.released.programs import released_tree
from tests.support.layout import ROOT
from tests.support.optional import require_external
from tools.sdk_packages import GO_MODULE, GO_NATS_MODULE, GO_WORKER_MODULE

TYPESCRIPT: Final = ROOT / "sdk" / "typescript"
GO: Final = ROOT / "sdk" / "go"
GO_WORKER: Final = ROOT / "sdk" / "go-worker"
GO_NATS: Final = ROOT / "sdk" / "go-nats"
_STRICT: Final = ("--strict", "--skipLibCheck", "--module", "nodenext", "--target", "es2022")
UNOPTIMIZED: Final = "-gcflags=-N -l"  # for `go_app`: many generic instances compile much faster


def _digest(*patterns: tuple[Path, str]) -> str:
    paths = sorted(path for folder, pattern in patterns for path in folder.glob(pattern))
    return hashlib.sha256(b"".join(path.read_bytes() for path in paths)).hexdigest()[:12]


def node_tool(name: str) -> Path:
    """Return the path of `tsc`, `eslint` or `prettier`."""
    return program("typescript-tools") / ".bin" / name


def typescript_sdk() -> Path:
    """Return a copy of the TypeScript SDK in which its sources and tests are compiled."""
    tools = program("typescript-tools")

    def build(home: Path) -> None:
        unwanted = shutil.ignore_patterns("node_modules", "build")
        copy = shutil.copytree(TYPESCRIPT, home / "typescript-sdk", ignore=unwanted)
        (copy / "node_modules").symlink_to(tools)
        run([node_tool("tsc")], folder=copy, deadline_s=BUILD_S)

    sources = [(TYPESCRIPT, pattern) for pattern in ("src/*", "test/*", "*.js*")]
    return Built(_digest(*sources), build).get("typescript-sdk")


def compile_typescript(folder: Path, *flags: str) -> None:
    """Type-check and compile the `.mts` files of a folder in which `parti` is installed."""
    types = ["--typeRoots", program("typescript-tools") / "@types", "--types", "node"]
    sources = sorted(folder.glob("*.mts"))
    run([node_tool("tsc"), *_STRICT, *types, *flags, *sources], folder=folder, deadline_s=BUILD_S)


def typescript_app(source: Path) -> list[str]:
    """Return the command that runs `app.mts` of a folder. Its script's folder is self-contained."""
    sdk = typescript_sdk()

    def build(home: Path) -> None:
        app = home / "typescript-app"
        shutil.copytree(sdk / "build" / "src", app / "node_modules" / "parti" / "build" / "src")
        shutil.copy(sdk / "package.json", app / "node_modules" / "parti")
        for path in source.glob("*.mts"):
            shutil.copy(path, app)
        compile_typescript(app)

    version = f"{sdk.parent.name[-12:]}-{_digest((source, '*.mts'))}"
    return ["node", str(Built(version, build).get("typescript-app") / "app.mjs")]


def go_app(source: Path, *flags: str) -> list[str]:
    """Return the command that runs a folder's `main` package, built as one static file."""
    require_external("go")

    def build(home: Path) -> None:
        for path in source.glob("*.go"):
            shutil.copy(path, home)
        needs = f'require {GO_MODULE} v0.0.0\nreplace {GO_MODULE} => "{GO}"\n'
        (home / "go.mod").write_text(f"module app\ngo 1.27.0\n{needs}")
        command = ["go", "build", "-buildvcs=false", "-trimpath", "-ldflags=-s -w", "-o", "go-app"]
        environment = {**os.environ, "CGO_ENABLED": "0"}
        run([*command, *flags], environment=environment, folder=home, deadline_s=BUILD_S)

    return [str(Built(_digest((GO, "parti/*.go"), (source, "*.go")), build).get("go-app"))]


def go_tests() -> Path:
    """Return the Go SDK's tests as a program. With `PORT` set, it serves their entities instead."""
    require_external("go")

    def build(home: Path) -> None:
        command = ["go", "test", "-c", "-trimpath", "-vet=off", "-o", home / "go-sdk-tests"]
        environment = {**os.environ, "CGO_ENABLED": "0"}
        run(command, environment=environment, folder=GO / "parti", deadline_s=BUILD_S)

    return Built(_digest((GO, "parti/*.go")), build).get("go-sdk-tests")


def go_worker_app(source: Path, *flags: str) -> list[str]:
    """Return the command that runs a Go program of this tree which uses the module for workers.

    It is one static file, unless the flags have `-race`. A folder without a `go.mod` in it or
    beside it gets the dependencies of that module, or of the one for NATS.
    """
    require_external("go")

    def build(home: Path) -> None:
        folder = source
        if not any((each / "go.mod").exists() for each in (source, source.parent)):
            folder = home
            uses_nats = any(GO_NATS_MODULE in path.read_text() for path in source.glob("*.go"))
            base, name = (GO_NATS, GO_NATS_MODULE) if uses_nats else (GO_WORKER, GO_WORKER_MODULE)
            for path in (*source.glob("*.go"), base / "go.sum"):
                shutil.copy(path, home)
            needs = (base / "go.mod").read_text().replace("../go-worker", f'"{GO_WORKER}"')
            needs = needs.replace("../go", f'"{GO}"').replace(f"module {name}", "module app")
            needs += f'require {name} v0.0.0\nreplace {name} => "{base}"\n'
            (home / "go.mod").write_text(needs)
        options = ["-buildvcs=false", "-trimpath", "-ldflags=-s -w", "-o", home / "go-worker-app"]
        environment = {**os.environ, "CGO_ENABLED": "1" if "-race" in flags else "0"}
        command = ["go", "build", *options, *flags]
        run(command, environment=environment, folder=folder, deadline_s=BUILD_S)

    module = (GO, "parti/*.go"), (GO_WORKER, "**/*.go"), (GO_WORKER, "go.mod"), (GO_NATS, "*/*.go")
    version = _digest(*module, (source, "*.go"), (source, "go.mod"), (source.parent, "go.mod"))
    version += hashlib.sha256(repr(flags).encode()).hexdigest()[:6]
    return [str(Built(version, build).get("go-worker-app"))]


def released_go_worker_app(source: Path, commit: str) -> list[str]:
    """Return the command that runs a folder's `main.go` with the Go modules of a release."""
    require_external("go")

    def build(home: Path) -> None:
        options = ["-trimpath", "-ldflags=-s -w", "-o", home / "released-go-app"]
        command = ["go", "build", *options, home / "main.go"]
        environment = {**os.environ, "CGO_ENABLED": "0"}
        with released_tree(commit) as tree:
            module = tree / GO_WORKER.relative_to(ROOT)
            name = (module / "go.mod").read_text().split()[1]  # in a fork, it has another owner
            text = (source / "main.go").read_text().replace(GO_MODULE, name.removesuffix("-worker"))
            (home / "main.go").write_text(text)
            run(command, environment=environment, folder=module, deadline_s=BUILD_S)

    version = f"{commit[:8]}-{_digest((source, 'main.go'))}"
    return [str(Built(version, build).get("released-go-app"))]
