"""`tools/beside.py`: both commands count, and neither outlives it."""

import os
import signal
import subprocess
import sys
import threading
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
AUTOGROUP = Path("/proc/self/autogroup")
DEADLINE_S = 60  # generous, because the background runs at the lowest priority


def _beside(background: str, foreground: str) -> list[str]:
    return [sys.executable, str(ROOT / "tools" / "beside.py"), background, foreground]


def _shell(script: str) -> str:
    return f"sh -c '{script}'"


@pytest.mark.slow_cases
@pytest.mark.parametrize(
    ("background", "foreground", "expected"), [(0, 0, 0), (3, 0, 3), (0, 4, 4), (3, 4, 4)]
)
def test_both_run_to_their_ends_and_both_must_succeed(
    background: int, foreground: int, expected: int
) -> None:
    command = _beside(
        _shell(f"echo behind; sleep 0.3; echo whole; exit {background}"),
        _shell(f"echo before; exit {foreground}"),
    )
    done = subprocess.run(command, capture_output=True, text=True, timeout=DEADLINE_S, check=False)
    assert done.returncode == expected
    before, shown = done.stdout.split("beside it:")
    assert before.splitlines()[0] == "before"
    assert "\nbehind\nwhole\n" in shown
    assert f"ended with {foreground}, " in shown
    assert shown.endswith(f" with {background}\n")


def test_only_the_background_has_the_lowest_priority(tmp_path: Path) -> None:
    os.mkfifo(begun := tmp_path / "begun")
    os.mkfifo(ended := tmp_path / "ended")
    script = f"nice; cut -d\\  -f6 /proc/$$/stat; cat {AUTOGROUP}"
    command = _beside(
        _shell(f"cat {begun}; {script}; : > {ended}"), _shell(f": > {begun}; {script}; cat {ended}")
    )
    done = subprocess.run(command, capture_output=True, text=True, timeout=DEADLINE_S, check=True)
    before, shown = done.stdout.split("beside it:")
    niceness, session, *group = before.splitlines()[:3]
    assert int(niceness) == os.nice(0)
    assert int(session) == os.getsid(0)
    niceness, session, *low_group = shown.splitlines()[1:4]
    assert int(niceness) == 19
    assert int(session) != os.getsid(0)
    if AUTOGROUP.exists():
        assert group[0].split() != low_group[0].split()
        assert low_group[0].endswith(" nice 19")


def test_the_background_is_shown_and_regains_its_priority_after_the_foreground(tmp_path) -> None:
    os.mkfifo(go_on := tmp_path / "go_on")
    script = f"echo waiting; timeout {DEADLINE_S} cat {go_on}; nice; cat {AUTOGROUP} || true"
    # Without root, Linux first refuses a second change of priority that follows so quickly.
    command = _beside(_shell(script), "true")
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        assert "waiting\n" in process.stdout
        go_on.write_text("")
        niceness, group = process.stdout.read().splitlines()[:2]
    assert os.geteuid() or int(niceness) == os.nice(0)
    assert not AUTOGROUP.exists() or group.endswith(f" nice {os.nice(0)}")


@pytest.mark.slow_cases
@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM, signal.SIGHUP])
def test_a_signal_stops_both_commands(number: signal.Signals, tmp_path: Path) -> None:
    """A terminal sends SIGINT to the whole group. Other signals reach only the program itself."""
    alive = tmp_path / "alive"
    os.mkfifo(alive)
    # The background has a child of its own, as a runner of tests has.
    background = _shell(f"exec > {alive}; echo up; sleep 600 & wait")
    foreground = _shell(f"exec > {alive}; echo up; exec sleep 600")
    process = subprocess.Popen(_beside(background, foreground), start_new_session=True)
    clock = threading.Timer(DEADLINE_S, os.killpg, (process.pid, signal.SIGKILL))
    clock.start()
    with alive.open() as ends:
        assert [ends.readline(), ends.readline()] == ["up\n", "up\n"]
        if number is signal.SIGINT:
            os.killpg(process.pid, number)
        else:
            process.send_signal(number)
        assert process.wait() == 128 + number
        assert ends.read() == ""  # end of file: every process that held the pipe has exited
    assert clock.is_alive(), "it was killed"
    clock.cancel()
