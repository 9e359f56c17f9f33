"""Workers of release 0.2 and of this version take turns on one database."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

from tests.released.programs import RELEASE_0_2, released

pytestmark = [pytest.mark.external, pytest.mark.timeout(900)]
SCRIPT = Path(__file__).with_name("either_version.py")


def run(python: str, folder: Path, minute: int, note: str) -> str:
    command = [python, "-I", SCRIPT, f"sqlite:///{folder}/entities.db", str(minute), note]
    done = subprocess.run(command, capture_output=True, text=True, check=False, timeout=120)
    assert done.returncode == 0, done.stderr
    return done.stdout


def test_state_receipts_and_reminders_of_release_0_2_are_read_unchanged(tmp_path):
    first = run(released(RELEASE_0_2).python, tmp_path, 1, "old")
    assert first == "['old'] {'one': '1'} 130"
    assert run(sys.executable, tmp_path, 1, "repeated") == first
    assert run(sys.executable, tmp_path, 2, "new") == "['old', \"'1'\", 'new'] {'one': '1'} 130"


def test_release_0_2_reads_newer_data_and_preserves_exact_forms(tmp_path):
    old = released(RELEASE_0_2).python
    assert run(sys.executable, tmp_path, 1, "new") == "['new'] {'one': Decimal('1')} 130"
    assert run(old, tmp_path, 1, "repeated").startswith("['new'] {'one': '1'}")
    assert run(old, tmp_path, 2, "old").startswith("['new', \"'1'\", 'old']")
    assert "{'one': Decimal('1')}" in run(sys.executable, tmp_path, 3, "new")
