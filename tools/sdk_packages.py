"""Build the packages of the TypeScript and Go SDKs, for `tools.dist`."""

import json
import re
import shutil
import subprocess
import tempfile
import zipfile
from pathlib import Path

from tools.release import REPOSITORY, ROOT, SEMVER, with_absolute_links

GO_MODULE = f"{REPOSITORY}/sdk/go"
GO_WORKER_MODULE = f"{GO_MODULE}-worker"
GO_NATS_MODULE = f"{GO_MODULE}-nats"
GO_MODULES = (GO_MODULE, GO_WORKER_MODULE, GO_NATS_MODULE)
STEP_S = 600


def npm(out: Path) -> None:
    """Compile and pack the TypeScript SDK, in a subfolder: the chart has the same file name."""
    (out / "npm").mkdir()
    with tempfile.TemporaryDirectory() as temporary:
        unwanted = shutil.ignore_patterns("node_modules", "build", "test")
        copy = shutil.copytree(ROOT / "sdk/typescript", Path(temporary, "sdk"), ignore=unwanted)
        shutil.copy(ROOT / "LICENSE", copy)
        text = (copy / "README.md").read_text("utf-8")
        (copy / "README.md").write_text(
            with_absolute_links(text, "sdk/typescript/README.md"), "utf-8"
        )
        pack = ["pack", "--silent", "--ignore-scripts", f"--pack-destination={out / 'npm'}"]
        for step in (["run", "build"], pack):
            subprocess.run(["npm", *step], cwd=copy, check=True, timeout=STEP_S)


def go(out: Path) -> None:
    """Write the Go modules as a module proxy with one version each, for `GOPROXY=file://...`."""
    for module in GO_MODULES:
        escaped = re.sub(r"[A-Z]", lambda letter: f"!{letter[0].lower()}", module)
        _go_module(module, out / "go" / escaped / "@v")


def with_real_versions(go_mod: str) -> str:
    """Return a go.mod that names the versions of parti's other modules instead of their folders."""
    text = re.sub(rf"\nreplace {GO_MODULE}\S* => \S+\n", "", go_mod)
    return re.sub(rf"({GO_MODULE}\S*) v0\.0\.0", rf"\1 v{SEMVER}", text)


def _go_module(module: str, folder: Path) -> None:
    source, version = ROOT / "sdk" / module.rpartition("/")[2], f"v{SEMVER}"
    paths = {path.relative_to(source).as_posix(): path for path in source.rglob("*")}
    paths["LICENSE"] = ROOT / "LICENSE"
    files = {name: path.read_bytes() for name, path in paths.items() if path.is_file()}
    files["go.mod"] = with_real_versions(files["go.mod"].decode()).encode()
    folder.mkdir(parents=True)
    (folder / "list").write_text(f"{version}\n")
    (folder / f"{version}.info").write_text(json.dumps({"Version": version}))
    (folder / f"{version}.mod").write_bytes(files["go.mod"])
    with zipfile.ZipFile(folder / f"{version}.zip", "w") as archive:
        for name, data in sorted(files.items()):
            entry = zipfile.ZipInfo(f"{module}@{version}/{name}")  # its fixed date is reproducible
            archive.writestr(entry, data, zipfile.ZIP_DEFLATED)
