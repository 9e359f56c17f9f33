"""Runs two commands at once, one of them at the lowest priority.

`python tools/beside.py BACKGROUND FOREGROUND`, each a command line. The background command runs in
its own session. When the foreground command has exited, the background gets its priority back, and
its output is shown as it comes. Both run to completion. The exit code is the foreground's, or the
background's if that was 0. A signal that stops this program stops both.
"""

import os
import shlex
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import IO

LOWEST_PRIORITY = 19
END_S = 5.0
POLL_S = 0.1
PRIORITY_ATTEMPTS = 20


def main(background: str, foreground: str) -> int:
    """Run both commands and return the exit code. The foreground's output comes first."""
    # Signals are only recorded: an exception between starting a process and storing its handle
    # would leak the process.
    stops: list[int] = []
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, lambda number, _: stops.append(number))
    with tempfile.NamedTemporaryFile() as output, _started(background, output) as behind:
        first = _run(foreground, stops)
        if not stops:
            _set_priority(behind.pid, os.nice(0))
            print(f"\n{'=' * 20} beside it: {background}", flush=True)
            _follow(behind, Path(output.name), stops)
        if stops:
            return 128 + stops[0]
    second = behind.returncode
    print(f"beside: `{foreground}` ended with {first}, `{background}` with {second}", flush=True)
    return first or second


@contextmanager
def _started(command: str, output: IO[bytes]) -> Iterator[subprocess.Popen[bytes]]:
    """Start the background command, and stop it at the end of the block."""
    process = subprocess.Popen(
        shlex.split(command),
        stdin=subprocess.DEVNULL,
        stdout=output,
        stderr=subprocess.STDOUT,
        start_new_session=True,
    )
    try:
        _set_priority(process.pid, LOWEST_PRIORITY)
        yield process
    finally:
        _end(process)


def _set_priority(leader: int, niceness: int) -> None:
    """Set the CPU priority of a session.

    With autogroups, Linux divides CPU time among sessions, and a process's niceness counts only
    within its session. So the autogroup needs the niceness too. Only root may raise the priority
    of a process again, but every user may raise that of an autogroup.
    """
    with suppress(PermissionError, ProcessLookupError):
        os.setpriority(os.PRIO_PGRP, leader, niceness)
    with suppress(OSError):  # the kernel has no autogroups
        for _ in range(PRIORITY_ATTEMPTS):
            with suppress(BlockingIOError):  # without root, only ten changes a second are allowed
                Path(f"/proc/{leader}/autogroup").write_text(str(niceness), encoding="ascii")
                return
            time.sleep(POLL_S)
        print(f"beside: the background did not get the niceness {niceness}", file=sys.stderr)


def _end(process: subprocess.Popen[bytes]) -> None:
    """Terminate all processes of the session, and kill those that remain after `END_S`."""
    with suppress(ProcessLookupError):
        os.killpg(process.pid, signal.SIGTERM)
        with suppress(subprocess.TimeoutExpired):
            process.wait(END_S)
        os.killpg(process.pid, signal.SIGKILL)
    process.wait()


def _run(command: str, stops: Sequence[int]) -> int:
    with subprocess.Popen(shlex.split(command)) as process:
        _wait(process, stops)
        if stops and stops[0] != signal.SIGINT:
            process.terminate()  # the terminal has already sent it SIGINT
        return process.wait()  # it may have to clean up


def _follow(process: subprocess.Popen[bytes], output: Path, stops: Sequence[int]) -> None:
    """Show a process's output until it has exited or this program has received a signal."""
    with output.open("rb") as reader:
        while not stops:
            has_exited = process.poll() is not None
            sys.stdout.buffer.write(reader.read())
            sys.stdout.flush()
            if has_exited:
                return
            time.sleep(POLL_S)


def _wait(process: subprocess.Popen[bytes], stops: Sequence[int]) -> None:
    """Wait until the process has exited or this program has received a signal."""
    while process.poll() is None and not stops:
        time.sleep(POLL_S)


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
