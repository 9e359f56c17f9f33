"""The peer of the part `messages`: one NATS server with its responders."""

from __future__ import annotations

import json
import subprocess
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

from tests.programs import program

START_S = 30.0


@contextmanager
def nats_server(responder: list[str], count: int) -> Iterator[str]:
    """Start a NATS server and responders, each with its number as its subject; yield the URL."""
    with ExitStack() as stack:
        scratch = stack.enter_context(tempfile.TemporaryDirectory(prefix="parti-bench-"))
        options = ["--addr=127.0.0.1", "--port=-1", f"--ports_file_dir={scratch}"]
        _start(stack, [str(program("nats-server")), *options, f"--log={scratch}/log"])
        url = _url(Path(scratch))
        for number in range(count):
            # A responder exits on its own timeouts if it cannot start.
            process = _start(stack, [*responder, url, str(number)])
            assert process.stdout is not None
            assert process.stdout.readline() == b"ready\n", f"responder {number} has exited"
        yield url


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
