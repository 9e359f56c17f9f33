"""Run a single sidecar as a process."""

import contextlib
import json
import os
import subprocess
import sys
import time
import urllib.error
import urllib.request
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

import pytest

from parti_sidecar.process.address_file import ADDRESSES_NAME

DEADLINE_S = 20.0
APIS = ("app", "peer", "admin", "http")
COMMAND = (sys.executable, "-m", "parti_sidecar.main")


class Sidecar:
    """A process with a directory of its own; every port is chosen by the system."""

    def __init__(
        self, data_dir: Path, argv: Sequence[str], host: str, command: Sequence[str]
    ) -> None:
        self.data_dir = data_dir
        self.log_path = data_dir.parent / f"{data_dir.name}.log"
        free = [each for api in APIS for each in (f"--{api}-address", f"{host}:0")]
        kept = {name: each for name, each in os.environ.items() if not name.startswith("PARTI_")}
        with self.log_path.open("wb") as log:
            self.process = subprocess.Popen(
                [*command, "--data-dir", str(data_dir), *free, *argv],
                env={**kept, "PYTHONPATH": os.pathsep.join(sys.path)},
                stdout=subprocess.DEVNULL,
                stderr=log,
            )

    @property
    def log(self) -> str:
        return self.log_path.read_text()

    def addresses(self) -> dict[str, str]:
        path = self.data_dir / ADDRESSES_NAME
        self.until(path.exists)
        found: dict[str, str] = json.loads(path.read_text())
        return found

    def get(self, path: str) -> tuple[int, str]:
        url = f"http://{self.addresses()['http']}{path}"
        try:
            with urllib.request.urlopen(url, timeout=DEADLINE_S) as answer:
                return answer.status, answer.read().decode()
        except urllib.error.HTTPError as error:
            with error:
                return error.code, error.read().decode()

    def until(self, condition: Callable[[], bool]) -> None:
        deadline = time.monotonic() + DEADLINE_S
        while not condition():
            assert self.process.poll() is None, self.log
            assert time.monotonic() < deadline, self.log
            time.sleep(0.02)

    def exit_code(self) -> int:
        try:
            return self.process.wait(DEADLINE_S)
        except subprocess.TimeoutExpired:
            pytest.fail(f"still running: {self.log}")


@contextmanager
def sidecar(
    data_dir: Path, *argv: str, host: str = "127.0.0.1", command: Sequence[str] = COMMAND
) -> Iterator[Sidecar]:
    running = Sidecar(data_dir, argv, host, command)
    try:
        yield running
    finally:
        with contextlib.suppress(ProcessLookupError):
            running.process.kill()
        running.process.wait(DEADLINE_S)
