"""Generate `sdk/go-worker/partiv1` from the protos of the API for applications.

It needs Go, and takes the generators that `examples/grpc-go` pins. `tests/sdks/test_go_worker.py`
fails if the committed code is out of date.
"""

import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
TARGET = ROOT / "sdk" / "go-worker" / "partiv1"
PROTOS = ("parti/v1/app.proto", "parti/v1/errors.proto", "parti/v1/kv.proto")
STEP_S = 1_200


def generate(target: Path) -> None:
    """Write the generated files into the folder `target`."""
    with tempfile.TemporaryDirectory() as scratch:
        path = f"{scratch}{os.pathsep}{os.environ['PATH']}"
        environment = {**os.environ, "GOBIN": scratch, "CGO_ENABLED": "0", "PATH": path}
        outputs = [f"--{kind}_out=paths=source_relative:{scratch}" for kind in ("go", "go-grpc")]
        for command in (
            ["go", "install", "-trimpath", "tool"],
            [sys.executable, "-m", "grpc_tools.protoc", f"-I{ROOT / 'proto'}", *outputs, *PROTOS],
        ):
            folder = ROOT / "examples" / "grpc-go"
            subprocess.run(command, cwd=folder, env=environment, check=True, timeout=STEP_S)
        shutil.copytree(Path(scratch, "parti", "v1"), target, dirs_exist_ok=True)


if __name__ == "__main__":
    generate(TARGET)
