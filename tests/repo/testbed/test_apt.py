"""Installing packages waits for apt's lock, which automatic upgrades hold for minutes."""

from pathlib import Path

import pytest

from tests.kube.testbed import host
from tests.kube.testbed.commands import TestbedError

LOCKED = "E: Could not get lock /var/lib/dpkg/lock-frontend. It is held by process 7 (apt-get)"


def fake(folder: Path, monkeypatch: pytest.MonkeyPatch, script: str) -> Path:
    """Put a fake `apt-get` on the PATH, and return the file in which it logs its calls."""
    program, calls = folder / "apt-get", folder / "calls"
    program.write_text(f'#!/bin/sh\necho "$@" >> {calls}\n{script}\n', encoding="utf-8")
    program.chmod(0o755)
    monkeypatch.setenv("PATH", f"{folder}:/usr/bin:/bin")
    return calls


def test_a_lock_is_waited_for(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    script = f'[ $(wc -l < {tmp_path}/calls) -ge 3 ] || {{ echo "{LOCKED}" >&2; exit 100; }}'
    calls = fake(tmp_path, monkeypatch, script)
    host.apt_get("install", "--yes", "runc", poll_s=0.01)
    assert calls.read_text(encoding="utf-8").splitlines() == ["install --yes runc"] * 3


def test_installing_testbed_packages_waits_for_the_lock(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    script = f'[ $(wc -l < {tmp_path}/calls) -ge 2 ] || {{ echo "{LOCKED}" >&2; exit 100; }}'
    calls = fake(tmp_path, monkeypatch, script)
    monkeypatch.setattr(host, "missing_packages", lambda: [] if calls.exists() else ["runc"])
    monkeypatch.setattr("os.geteuid", lambda: 0)
    monkeypatch.setattr("time.sleep", lambda _: None)
    host.install_packages()
    assert calls.read_text(encoding="utf-8").split()[:3] == ["update", "update", "install"]


def test_waiting_for_the_lock_has_a_deadline(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    fake(tmp_path, monkeypatch, f'echo "{LOCKED}" >&2; exit 100')
    with pytest.raises(TestbedError, match="Could not get lock"):
        host.apt_get("update", wait_s=0.05, poll_s=0.01)


def test_another_failure_is_reported_at_once(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    calls = fake(tmp_path, monkeypatch, "echo 'E: Unable to locate package runc' >&2; exit 100")
    with pytest.raises(TestbedError, match="Unable to locate"):
        host.apt_get("install", "runc")
    assert len(calls.read_text(encoding="utf-8").splitlines()) == 1
