"""Builds one application in TypeScript and in Go, and stores its entities for an archive."""

import os
import shutil
from pathlib import Path
from tempfile import TemporaryDirectory

from tests.kube.testbed.commands import run
from tests.programs import BUILD_S, Built, program
from tests.released.programs import LAST_RELEASE, Programs, released_tree
from tests.sdks.deployment import deployment, with_host
from tests.support.sdks import go_app, node_tool, typescript_sdk
from tools.sdk_packages import GO_MODULE

HERE = Path(__file__).parent
LANGUAGES = ("typescript", "go")


def released_sdks() -> Path:
    """Return the folder `sdk` of the last release, with its TypeScript compiled."""

    def build(home: Path) -> None:
        with released_tree() as tree:
            for language in LANGUAGES:
                shutil.copytree(tree / "sdk" / language, home / "released-sdks" / language)
        sdk = home / "released-sdks/typescript"
        (sdk / "node_modules").symlink_to(program("typescript-tools"))
        run([node_tool("tsc"), "--noCheck"], folder=sdk, deadline_s=BUILD_S)

    return Built(LAST_RELEASE[:12], build).get("released-sdks")


def application(language: str, folder: Path, *, is_released: bool = False) -> list[str]:
    """Build the application with today's SDK, or with that of the last release."""
    folder.mkdir()
    if language == "typescript":
        sdk = released_sdks() / language if is_released else typescript_sdk()
        (folder / "node_modules").mkdir()
        (folder / "node_modules/parti").symlink_to(sdk)
        (folder / "node_modules/zod").symlink_to(program("typescript-tools") / "zod")
        return ["node", str(shutil.copy(HERE / "app.mjs", folder))]
    shutil.copy(HERE / "go/main.go", folder)
    if not is_released:
        return go_app(folder)
    needs = f'require {GO_MODULE} v0.0.0\nreplace {GO_MODULE} => "{released_sdks() / language}"\n'
    (folder / "go.mod").write_text(f"module app\ngo 1.27.0\n{needs}")
    command, environment = ["go", "build", "-trimpath"], {**os.environ, "CGO_ENABLED": "0"}
    run(command, environment=environment, folder=folder, deadline_s=BUILD_S)
    return [str(folder / "app")]


def new_item(number: int) -> dict:
    phase = {"kind": "open", "since": number} if number % 2 else {"kind": "sent", "by": "ann"}
    home = {"city": f"city {number}", "zip": f"zip {number}"}
    return {"id": number, "n": 0, "phase": phase, "home": home, "note": f"note {number}"}


def write_desks(programs: Programs, url: str, _folder: Path) -> None:
    """Let each language add two items to the desk and the journal that are named after it."""
    with TemporaryDirectory() as name, deployment(Path(name)) as cluster:
        for language in LANGUAGES:
            command = application(language, Path(name, language), is_released=True)
            cluster.deploy(with_host(command, url, programs.python), serves="Desk.read")
            for number in (1, 2):
                for kind in ("Desk", "Journal"):
                    answer = cluster.call(f"{kind}.add", language, [new_item(number)])
                    assert "ok" in answer, answer
