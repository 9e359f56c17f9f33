"""Build the packages of the TypeScript and Go SDKs, for `tools.dist`."""

from __future__ import annotations

import json
import shutil
import subprocess
import tempfile
import zipfile
from pathlib import Path

from parti_common.version import VERSION

ROOT = Path(__file__).resolve().parent.parent
GO_MODULE = "github.com/parti-dev/parti/sdk/go"
SEMVER = VERSION.replace(".dev", "-dev")
STEP_S = 600


def npm(out: Path) -> None:
    """Compile and pack the TypeScript SDK, in a subfolder: the chart has the same file name."""
    (out / "npm").mkdir()
    with tempfile.TemporaryDirectory() as temporary:
        unwanted = shutil.ignore_patterns("node_modules", "build", "test")
        copy = shutil.copytree(ROOT / "sdk/typescript", Path(temporary, "sdk"), ignore=unwanted)
        shutil.copy(ROOT / "LICENSE", copy)
        pack = ["pack", "--silent", "--ignore-scripts", f"--pack-destination={out / 'npm'}"]
        for step in (["run", "build"], pack):
            subprocess.run(["npm", *step], cwd=copy, check=True, timeout=STEP_S)


def go(out: Path) -> None:
    """Write the Go SDK as a module proxy with one version, for `GOPROXY=file://...`."""
    source, version = ROOT / "sdk/go", f"v{SEMVER}"
    folder = out / "go" / GO_MODULE / "@v"
    folder.mkdir(parents=True)
    (folder / "list").write_text(f"{version}\n")
    (folder / f"{version}.info").write_text(json.dumps({"Version": version}))
    shutil.copy(source / "go.mod", folder / f"{version}.mod")
    files = {path.relative_to(source).as_posix(): path for path in source.rglob("*")}
    with zipfile.ZipFile(folder / f"{version}.zip", "w") as archive:
        for name, path in sorted((files | {"LICENSE": ROOT / "LICENSE"}).items()):
            if path.is_file():  # a `ZipInfo` has a fixed date, so the archive is reproducible
                entry = zipfile.ZipInfo(f"{GO_MODULE}@{version}/{name}")
                archive.writestr(entry, path.read_bytes(), zipfile.ZIP_DEFLATED)
