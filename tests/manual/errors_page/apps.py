"""Build the programs of this folder together with the recipes of the page, as they are printed."""

import hashlib
import os
import re
import shutil
import sys
from pathlib import Path

from tests.kube.testbed.commands import run
from tests.manual.pages import DOCS, ROOT, blocks
from tests.programs import BUILD_S, Built, program
from tests.support.optional import require_external
from tests.support.sdks import GO, compile_typescript, typescript_sdk
from tools.sdk_packages import GO_MODULE

HERE = Path(__file__).parent
PAGE = DOCS / "build" / "errors.md"


def write_recipes(language: str, folder: Path) -> None:
    """Write each block that begins with a file's name into that file."""
    for code in blocks(PAGE, language):
        if name := re.match(r"(?:#|//) (\S+\.\w+)\n", code):
            (folder / name[1]).write_text(code)


def python_app(name: str, folder: Path) -> list[str]:
    """Return the command that runs a program of `python/`, with the real packages."""
    write_recipes("python", folder)
    folders = (folder, ROOT, program("error-tools"), program("opentelemetry"))
    path = os.pathsep.join(map(str, folders))
    return ["env", f"PYTHONPATH={path}", sys.executable, str(HERE / "python" / name)]


def typescript_app() -> list[str]:
    sdk, libraries = typescript_sdk(), program("node-error-tools")

    def build(home: Path) -> None:
        app = shutil.copytree(HERE / "typescript", home / "errors-page-ts")
        write_recipes("ts", app)
        (app / "node_modules").mkdir()
        (app / "node_modules" / "parti").symlink_to(sdk)
        for scope in ("@opentelemetry", "@sentry"):
            (app / "node_modules" / scope).symlink_to(libraries / scope)
        compile_typescript(app)

    version = _version("ts", HERE / "typescript", more=f"{sdk} {libraries}")
    return ["node", str(Built(version, build).get("errors-page-ts") / "app.mjs")]


def go_app() -> list[str]:
    require_external("go")

    def build(home: Path) -> None:
        source = shutil.copytree(HERE / "go", home / "source")
        write_recipes("go", source)
        environment = {**os.environ, "CGO_ENABLED": "0"}
        for command in (
            ["go", "mod", "edit", f"-replace={GO_MODULE}={GO}"],
            ["go", "build", "-buildvcs=false", "-trimpath", "-o", home / "errors-page-go"],
        ):
            run(command, environment=environment, folder=source, deadline_s=BUILD_S)

    return [str(Built(_version("go", HERE / "go", GO / "parti"), build).get("errors-page-go"))]


def _version(language: str, *folders: Path, more: str = "") -> str:
    files = [path.read_text() for folder in folders for path in sorted(folder.iterdir())]
    return hashlib.sha256(repr([blocks(PAGE, language), files, more]).encode()).hexdigest()[:12]
