"""Forked programs: each caller gets the right pid and exit code, each fork its own environment."""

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


def test_concurrent_callers_each_get_their_own_process(tmp_path: Path) -> None:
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
def test_all_waiters_get_the_exit_code(tmp_path: Path, statement: str, code: int) -> None:
    fork = timed(statement, tmp_path / "log")
    with ThreadPoolExecutor(4) as threads:
        assert set(threads.map(fork.wait, [END_S] * 4)) == {code}
    assert fork.poll() == code
    fork.send_signal(signal.SIGKILL)  # has no effect after the exit


def test_waiting_for_a_running_process_times_out(tmp_path: Path) -> None:
    fork = timed("import time; time.sleep(60)", tmp_path / "log")
    assert fork.poll() is None
    with pytest.raises(subprocess.TimeoutExpired):
        fork.wait(0.01)
    fork.send_signal(signal.SIGKILL)
    assert fork.wait(END_S) == -signal.SIGKILL
