"""The peer of the parts `messages` and `network`: one NATS server with its responders."""

import json
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

import nats

from tests.bench.message_path import closed_loops
from tests.bench.stats import Load
from tests.programs import program

START_S = 30.0
REPLY_S = 30.0


@contextmanager
def nats_server(
    responder: list[str], count: int, route: Callable[[str], str] = lambda url: url
) -> Iterator[str]:
    """Start a NATS server and responders, each with its number as its subject; yield the URL.

    `route` turns the server's URL into the one that a responder dials.
    """
    with ExitStack() as stack:
        scratch = stack.enter_context(tempfile.TemporaryDirectory(prefix="parti-bench-"))
        options = ["--addr=127.0.0.1", "--port=-1", f"--ports_file_dir={scratch}"]
        _start(stack, [str(program("nats-server")), *options, f"--log={scratch}/log"])
        url = _url(Path(scratch))
        for number in range(count):
            # A responder exits on its own timeouts if it cannot start.
            process = _start(stack, [*responder, route(url), str(number)])
            assert process.stdout is not None
            assert process.stdout.readline() == b"ready\n", f"responder {number} has exited"
        yield url


async def through_nats(url: str, in_flight: int, seconds: float, size_bytes: int) -> Load:
    """Measure closed loops of requests to the first responder, with NATS's Python client."""
    payload = b"x" * size_bytes
    async with await nats.connect(url) as client:
        return await closed_loops(
            lambda _: client.request("0", payload, REPLY_S), in_flight, seconds
        )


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
