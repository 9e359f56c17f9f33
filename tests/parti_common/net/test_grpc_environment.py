"""gRPC is asked only for the experiments that the installed version has."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from parti_common.net.grpc_environment import grpc_environment


@pytest.mark.parametrize(
    ("version", "experiments"),
    [
        ("1.86.0rc1", "-event_engine_client"),
        ("1.100.0", ""),
        ("unknown", ""),
        (None, ""),
    ],
)
def test_experiments_follow_the_version(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, version: str | None, experiments: str
) -> None:
    (tmp_path / "grpc").mkdir()
    (tmp_path / "grpc/__init__.py").write_text("raise AssertionError('imported too early')")
    if version:
        (tmp_path / "grpc/_grpcio_metadata.py").write_text(f'__version__ = """{version}"""')
    with monkeypatch.context() as patch:
        patch.syspath_prepend(tmp_path)
        patch.delitem(sys.modules, "grpc", raising=False)
        assert grpc_environment()["GRPC_EXPERIMENTS"] == experiments


@pytest.mark.slow
def test_the_installed_grpc_knows_each_experiment() -> None:
    asked = grpc_environment()["GRPC_EXPERIMENTS"]
    assert asked, "try which experiments this version has, and name it beside them"
    done = subprocess.run(
        [sys.executable, "-c", "import grpc; grpc.insecure_channel('127.0.0.1:1').close()"],
        env={**os.environ, "GRPC_EXPERIMENTS": f"{asked},-made_up", "GRPC_VERBOSITY": "ERROR"},
        capture_output=True,
        text=True,
        timeout=60,
        check=True,
    )
    unknown = [line.split()[-1] for line in done.stderr.splitlines() if "experiment" in line]
    assert unknown == ["made_up"]
