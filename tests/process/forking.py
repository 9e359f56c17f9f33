"""Starts sidecars and workers as forks of a process that has imported what they need.

Importing is nine tenths of what a start costs, and the tests here start some hundred processes. A
fork is a process like any other, with a session, an environment and an output of its own; only its
imports were done before. It is a child of the process that was forked, which reaps it when it is
asked for the exit code and not before: until then the pid is nobody else's.

    python -m tests.process.forking SOCKET      the process that is forked; ends with its socket
"""

from __future__ import annotations

import atexit
import gc
import importlib
import json
import os
import runpy
import select
import signal
import socket
import subprocess
import sys
import threading
import weakref
from collections.abc import Mapping, Sequence
from contextlib import suppress
from functools import cache
from pathlib import Path
from typing import Final, NamedTuple, cast

from parti_cli.dev import processes
from parti_cli.dev.launching import import_path_environment
from parti_cli.dev.processes import Process, identify
from parti_common.net.grpc_environment import grpc_environment

IMPORTED_BEFORE: Final = (
    "parti",
    "parti_sidecar.process.sidecar",
    "parti_sidecar.config.sources",
    "parti_sidecar.driver.driver",
    "parti_sidecar.membership.join",
    "parti_sidecar.process.lifecycle",
    "parti_sidecar.process.open_data_dir",
    "tests.process.recorder",
)
OPERATOR: Final = "parti_operator"
OPERATOR_IMPORTS: Final = tuple(
    f"{OPERATOR}.{name}" for name in ("kube.client", "process.lifecycle", "plan", "admin_client")
)
REQUEST_BYTES_MAX: Final = 1 << 18
START_S: Final = 60.0
_ENV: Final = "/usr/bin/env"
_ASKING: Final = threading.Lock()  # one question at a time, and each thread has its own answer


class Program(NamedTuple):
    """A module with its arguments, its environment and the folder it runs in."""

    module: str
    arguments: list[str]
    environment: dict[str, str]
    directory: str | None = None  # None: that of the tests


def spawn(
    command: Sequence[str],
    *,
    log: Path,
    environment: Mapping[str, str],
    directory: str | None = None,
) -> Process:
    """As `parti_cli.dev.processes.spawn`, for the same commands."""
    program = as_program(command, environment)
    if program is None:
        return processes.spawn(command, log=log, environment=environment, directory=directory)
    fork = Fork(program._replace(directory=directory), log)
    process = identify(fork.pid)
    assert process is not None, "nobody has asked for its exit code"
    processes._children[fork.pid] = cast("subprocess.Popen[bytes]", fork)
    return process


def as_program(command: Sequence[str], environment: Mapping[str, str]) -> Program | None:
    """What a command line runs, if that is a module in this interpreter."""
    words, given = list(command), dict(environment)
    if words[0] == _ENV:
        del words[0]
        while "=" in words[0]:
            name, _, value = words.pop(0).partition("=")
            given[name] = value
    if words[1:2] == ["-P"]:  # the folder of the tests holds no module that hides another
        del words[1]
    if words[:2] != [sys.executable, "-m"]:
        return None
    return Program(words[2], words[3:], given)


class Fork:
    """A program started as a fork, with as much of `subprocess.Popen` as the tests use."""

    def __init__(self, program: Program, log: Path) -> None:
        with _ASKING, log.open("ab") as output:
            self.pid = _ask(program, output.fileno())
        self._descriptor = os.pidfd_open(self.pid)
        self._exit_code: int | None = None
        weakref.finalize(self, os.close, self._descriptor)

    def send_signal(self, number: signal.Signals) -> None:
        """Signal the process, not its group; nothing happens if it has ended."""
        with suppress(ProcessLookupError):
            signal.pidfd_send_signal(self._descriptor, number)

    def poll(self) -> int | None:
        """The exit code, -N after signal N; None while it runs."""
        try:
            return self.wait(0)
        except subprocess.TimeoutExpired:
            return None

    def wait(self, timeout_s: float) -> int:
        """The exit code once it has ended. Raises subprocess.TimeoutExpired."""
        end = select.poll()
        end.register(self._descriptor, select.POLLIN)  # comes when all its threads are gone
        if not end.poll(timeout_s * 1000):
            raise subprocess.TimeoutExpired(f"process {self.pid}", timeout_s)
        with _ASKING:
            if self._exit_code is None:
                self._exit_code = _ask(self.pid)
            return self._exit_code


def _ask(request: Program | int, *descriptors: int) -> int:
    """Given a program: start it, its pid. Given the pid of an ended one: reap it, its exit code."""
    template = _template()
    try:
        socket.send_fds(template, [json.dumps(request).encode()], descriptors)
        return int(template.recv(REQUEST_BYTES_MAX))
    except BaseException:
        template.close()  # a late answer would be taken for that to the next question
        raise


@cache
def _template() -> socket.socket:
    """The connection to the process that is forked; both end with this one."""
    ours, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
    ours.settimeout(START_S)
    with theirs:
        process = subprocess.Popen(
            [sys.executable, "-m", "tests.process.forking", str(theirs.fileno())],
            env=import_path_environment(),
            cwd=Path(__file__).parents[2],
            pass_fds=[theirs.fileno()],
        )
    atexit.register(process.wait, START_S)
    atexit.register(ours.close)  # first
    return ours


def main() -> None:
    """Answer `_ask`; a fork leaves this function and is the program."""
    requests = socket.socket(fileno=int(sys.argv[1]))
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # at a terminal: its owner decides
    os.environ.update(grpc_environment())
    while True:
        message, outputs, _, _ = socket.recv_fds(requests, REQUEST_BYTES_MAX, 1)
        if not message:
            return
        request = json.loads(message)
        if isinstance(request, int):
            _, status = os.waitpid(request, 0)  # at once: it has ended
            requests.send(b"%d" % os.waitstatus_to_exitcode(status))
            continue
        program = Program(*request)
        for module in OPERATOR_IMPORTS if program.module == OPERATOR else IMPORTED_BEFORE:
            importlib.import_module(module)
        gc.freeze()  # else each fork looks through all that was imported, and so copies it
        if os.fork() == 0:
            os.setsid()  # before anybody can signal its group
            requests.send(b"%d" % os.getpid())
            requests.close()
            _become(program, outputs[0])
            return
        os.close(outputs[0])


def _become(program: Program, output: int) -> None:
    signal.signal(signal.SIGINT, signal.default_int_handler)
    with Path(os.devnull).open("rb") as nothing:
        os.dup2(nothing.fileno(), sys.stdin.fileno())
    for stream in (sys.stdout, sys.stderr):
        os.dup2(output, stream.fileno())
    os.close(output)
    if program.directory is not None:
        os.chdir(program.directory)
    os.environ.clear()
    os.environ.update(program.environment)
    sys.argv[1:] = program.arguments
    runpy.run_module(program.module, run_name="__main__", alter_sys=True)


if __name__ == "__main__":
    main()
