"""The peer of part (j): request and reply through one NATS server, with two kinds of clients."""

from __future__ import annotations

import json
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

from tests.bench.stats import Load
from tests.programs import program

START_S = 30.0
RUN_S = 120.0


@contextmanager
def nats_clients() -> Iterator[dict[str, list[str]]]:
    """Start a NATS server and a responder per client kind; yield each kind's command."""
    with ExitStack() as stack:
        scratch = stack.enter_context(tempfile.TemporaryDirectory(prefix="parti-bench-"))
        options = ["--addr=127.0.0.1", "--port=-1", f"--ports_file_dir={scratch}"]
        _start(stack, [str(program("nats-server")), *options, f"--log={scratch}/log"])
        url = _url(Path(scratch))
        commands = {
            "NATS in Go": [str(program("nats_go")), url],
            "nats-py": [sys.executable, "-m", "tests.bench.nats_python", url],
        }
        for kind, command in commands.items():
            responder = _start(stack, command)  # it exits on its own timeouts if it cannot start
            assert responder.stdout is not None
            assert responder.stdout.readline() == b"ready\n", f"no responder of {kind}"
        yield commands


def measure(command: list[str], in_flight: int, seconds: float) -> Load:
    """Measure closed loops on a single connection, like parti's client."""
    printed = subprocess.check_output([*command, str(in_flight), str(seconds)], timeout=RUN_S)
    return Load(**json.loads(printed))


def _start(stack: ExitStack, command: list[str]) -> subprocess.Popen[bytes]:
    pipe = subprocess.PIPE
    process = stack.enter_context(subprocess.Popen(command, stdin=pipe, stdout=pipe))
    stack.callback(process.kill)
    return process


def _url(folder: Path) -> str:
    deadline = time.monotonic() + START_S
    while time.monotonic() < deadline:
        for path in folder.glob("*.ports"):
            with suppress(json.JSONDecodeError):  # it is being written
                return str(json.loads(path.read_text())["nats"][0])
        time.sleep(0.05)
    raise TimeoutError(f"NATS does not listen within {START_S:.0f} s")
