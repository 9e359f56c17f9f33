"""Forked programs: who asked is told who it is and how it ended; each has its own surroundings."""

from __future__ import annotations

import signal
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from parti_cli.dev.launching import SIDECAR_COMMAND
from parti_cli.dev.processes import wait_ended
from tests.process.forking import Fork, Program, as_program, spawn
from tests.released.programs import TODAY

pytestmark = pytest.mark.process

PROGRAMS = 40
END_S = 20.0
WHO = "import os; print(os.getpid(), os.getsid(0), os.environ['NUMBER'])"


def test_each_of_many_is_known_by_who_asked_for_it(tmp_path: Path) -> None:
    def ask(number: int) -> None:
        log = tmp_path / f"{number}.log"
        variable = ["/usr/bin/env", f"NUMBER={number}"]
        module = [sys.executable, "-m", "timeit", "--number=1", "--repeat=1", WHO]
        process = spawn([*variable, *module], log=log, environment={})
        assert wait_ended(process, END_S)
        assert log.read_text().split()[:3] == [str(process.pid), str(process.pid), str(number)]

    with ThreadPoolExecutor(8) as threads:
        list(threads.map(ask, range(PROGRAMS)))


def test_sidecars_and_workers_are_forked_but_not_those_of_a_release() -> None:
    module = "parti_sidecar.main"
    assert as_program([*SIDECAR_COMMAND, "--help"], {}) == Program(module, ["--help"], {})
    assert as_program(TODAY.with_sdk("tests.process.worker", "notes"), {}) is not None
    assert as_program(["python-of-a-release", "-I", "-m", module], {}) is None


def timed(statement: str, log: Path) -> Fork:
    return Fork(Program("timeit", ["--number=1", "--repeat=1", statement], {}), log)


@pytest.mark.parametrize(
    ("statement", "code"),
    [
        ("pass", 0),
        ("1 / 0", 1),
        ("import os; os._exit(7)", 7),
        ("import signal; signal.raise_signal(signal.SIGTERM)", -signal.SIGTERM),
    ],
)
def test_its_exit_code_is_known_to_all_who_wait(tmp_path: Path, statement: str, code: int) -> None:
    fork = timed(statement, tmp_path / "log")
    with ThreadPoolExecutor(4) as threads:
        assert set(threads.map(fork.wait, [END_S] * 4)) == {code}
    assert fork.poll() == code
    fork.send_signal(signal.SIGKILL)  # nobody is hit


def test_waiting_for_one_that_runs_ends(tmp_path: Path) -> None:
    fork = timed("import time; time.sleep(60)", tmp_path / "log")
    assert fork.poll() is None
    with pytest.raises(subprocess.TimeoutExpired):
        fork.wait(0.01)
    fork.send_signal(signal.SIGKILL)
    assert fork.wait(END_S) == -signal.SIGKILL
