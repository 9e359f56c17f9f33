"""Start sidecars and workers by forking a template process that has already imported them.

Imports are 90% of the startup cost, and these tests start hundreds of processes. A fork has its own
session, environment and output. It is a child of the template, which reaps it only when asked for
its exit code, so its pid cannot be reused before then.

    python -m tests.process.forking SOCKET      the template; exits when its socket closes
"""

import atexit
import gc
import importlib
import json
import os
import runpy
import signal
import socket
import subprocess
import sys
import threading
import time
from collections.abc import Mapping, Sequence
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
POLL_S: Final = 0.005
_ENV: Final = "/usr/bin/env"
_ASKING: Final = threading.Lock()  # serializes requests, so each thread gets its own reply


class Program(NamedTuple):
    """A module with its arguments, its environment and the folder it runs in."""

    module: str
    arguments: list[str]
    environment: dict[str, str]
    directory: str | None = None  # None: the tests' directory


def spawn(
    command: Sequence[str],
    *,
    log: Path,
    environment: Mapping[str, str],
    directory: str | None = None,
) -> Process:
    """Replace `parti_cli.dev.processes.spawn`, forking where the command allows it."""
    program = as_program(command, environment)
    if program is None:
        return processes.spawn(command, log=log, environment=environment, directory=directory)
    fork = Fork(program._replace(directory=directory), log)
    process = identify(fork.pid)
    assert process is not None, "it has not been reaped yet"
    processes._children[fork.pid] = cast("subprocess.Popen[bytes]", fork)
    return process


def as_program(command: Sequence[str], environment: Mapping[str, str]) -> Program | None:
    """Parse a command that runs a module in this interpreter; return None for other commands."""
    words, given = list(command), dict(environment)
    if words[0] == _ENV:
        del words[0]
        while "=" in words[0]:
            name, _, value = words.pop(0).partition("=")
            given[name] = value
    if words[1:2] == ["-P"]:  # not needed: no module in the tests' folder shadows another
        del words[1]
    if words[:2] != [sys.executable, "-m"]:
        return None
    return Program(words[2], words[3:], given)


class Fork:
    """A program started as a fork, with as much of `subprocess.Popen` as the tests use.

    It polls instead of using a pidfd, because conda-forge's Python has no `os.pidfd_open`.
    """

    def __init__(self, program: Program, log: Path) -> None:
        with _ASKING, log.open("ab") as output:
            self.pid = cast("int", _ask(program, output.fileno()))
        self._exit_code: int | None = None
        self._reaping = threading.Lock()  # the pid may be reused as soon as it is reaped

    def send_signal(self, number: signal.Signals) -> None:
        """Signal the process, not its group; do nothing if it has exited."""
        with self._reaping:
            if self._exit_code is None:
                os.kill(self.pid, number)

    def poll(self) -> int | None:
        """Return the exit code (-N after signal N), or None while the process runs."""
        with self._reaping:
            # The state is read first, because the template may be busy for seconds with imports.
            if self._exit_code is None and processes._state(self.pid) == "Z":
                with _ASKING:
                    self._exit_code = _ask(self.pid)
            return self._exit_code

    def wait(self, timeout_s: float) -> int:
        """Wait for the process and return its exit code. Raises subprocess.TimeoutExpired."""
        deadline = time.monotonic() + timeout_s
        while (code := self.poll()) is None:
            if time.monotonic() >= deadline:
                raise subprocess.TimeoutExpired(f"process {self.pid}", timeout_s)
            time.sleep(POLL_S)
        return code


def _ask(request: Program | int, *descriptors: int) -> int | None:
    """Ask the template to start a program (returns its pid) or reap a pid (returns its exit
    code, or None until all its threads have exited).
    """
    template = _template()
    try:
        socket.send_fds(template, [json.dumps(request).encode()], descriptors)
        return json.loads(template.recv(REQUEST_BYTES_MAX))
    except BaseException:
        template.close()  # a late reply would be mistaken for the next request's
        raise


@cache
def _template() -> socket.socket:
    """Start the template process once and return the socket to it; both end with this process."""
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
    atexit.register(ours.close)  # runs first: atexit is last in, first out
    return ours


def main() -> None:
    """Serve the requests of `_ask`. A forked child runs its program and then returns from here."""
    requests = socket.socket(fileno=int(sys.argv[1]))
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # the owner handles Ctrl-C
    os.environ.update(grpc_environment())
    while True:
        message, outputs, _, _ = socket.recv_fds(requests, REQUEST_BYTES_MAX, 1)
        if not message:
            return
        request = json.loads(message)
        if isinstance(request, int):
            reaped, status = os.waitpid(request, os.WNOHANG)
            requests.send(b"%d" % os.waitstatus_to_exitcode(status) if reaped else b"null")
            continue
        program = Program(*request)
        for module in OPERATOR_IMPORTS if program.module == OPERATOR else IMPORTED_BEFORE:
            importlib.import_module(module)
        gc.freeze()  # otherwise each fork's garbage collector touches, and so copies, all imports
        if os.fork() == 0:
            os.setsid()  # before its pid is known and its group can be signalled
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
