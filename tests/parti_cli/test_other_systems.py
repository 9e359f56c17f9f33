"""The CLI and the sidecar on macOS and Windows, imitated by removing what their Python lacks."""

import errno
import fcntl
import json
import os
import resource
import subprocess
import sys
from pathlib import Path

import pytest
from click.testing import CliRunner

from parti_cli.main import root
from parti_server.open_files import MACOS_OPEN_MAX, raise_limit
from parti_sidecar.config.rules import contradictions
from parti_sidecar.config.settings import SidecarConfig
from parti_sidecar.storage.files import sync_data

_MACOS = """
import asyncio, os, select, socket, sys, sysconfig, time
import urllib.request  # on macOS, it would import a module that this build of Python lacks
sysconfig.get_config_vars()
del os.fdatasync, os.posix_fadvise, select.POLLRDHUP, time.CLOCK_BOOTTIME
del socket.TCP_USER_TIMEOUT, socket.TCP_QUICKACK, socket.TCP_KEEPIDLE
sys.platform = "darwin"
"""
_F_FULLFSYNC = 51


@pytest.mark.process
@pytest.mark.external  # needs `ps`
def test_a_local_cluster_runs_and_restarts_on_macos(tmp_path: Path) -> None:
    (tmp_path / "sitecustomize.py").write_text(_MACOS)
    parti = [sys.executable, "-m", "parti_cli.main"]
    environment = os.environ | {"PYTHONPATH": str(tmp_path), "PARTI_DEV_DIR": str(tmp_path / "dev")}

    def dev(*words: str, zone: str = "UTC") -> str:
        command, variables = [*parti, "dev", *words], environment | {"TZ": zone}
        return subprocess.check_output(command, env=variables, cwd=tmp_path, text=True, timeout=90)

    try:
        dev("up", "-n", "2", "--partitions", "4", "--set", "handover_ms=70s")
        dev("kill", "m2")
        dev("restart", "m2", zone="JST-9")
        members = json.loads(dev("status", "-o", "json", zone="EST5"))
        assert [member["sidecar"]["state"] for member in members] == ["running"] * 2
        policy = json.loads(dev("run", "--", *parti, "policy", "get", "-o", "json"))
        assert policy["move_deadline_ms"] == 75_000
    finally:
        dev("down")


@pytest.mark.parametrize("arguments", [("dev", "status", "-o", "json"), ("lock", "--help")])
def test_unix_only_commands_point_to_wsl_on_windows(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path, arguments: tuple[str, ...]
) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(sys, "platform", "win32")
    result = CliRunner().invoke(root, arguments)
    assert result.exit_code == 1
    assert "WSL" in result.stderr


def test_tls_is_refused_on_macos(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sys, "platform", "darwin")
    (problem,) = contradictions(SidecarConfig(data_dir=Path(), tls_dir="tls"))
    assert "tls_dir needs Linux" in problem


def test_macos_flushes_the_drive_cache_and_reports_a_failure(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    failures, synced = [errno.EIO, errno.ENOTSUP], []

    def fail(_descriptor: int, command: int) -> None:
        assert command == _F_FULLFSYNC
        raise OSError(failures.pop(), "failed")

    monkeypatch.setattr(fcntl, "F_FULLFSYNC", _F_FULLFSYNC, raising=False)
    monkeypatch.setattr(fcntl, "fcntl", fail)
    monkeypatch.setattr(os, "fsync", synced.append)
    sync_data(7)
    with pytest.raises(OSError, match="failed"):
        sync_data(8)
    assert synced == [7]


def test_the_hidden_file_limit_of_macos_is_respected(monkeypatch: pytest.MonkeyPatch) -> None:
    def set_limit(_kind: int, limits: tuple[int, int]) -> None:
        if limits[0] > MACOS_OPEN_MAX:
            raise ValueError("current limit exceeds maximum limit")

    monkeypatch.setattr(resource, "getrlimit", lambda _kind: (256, resource.RLIM_INFINITY))
    monkeypatch.setattr(resource, "setrlimit", set_limit)
    assert raise_limit() == MACOS_OPEN_MAX
