"""A PostgreSQL server of a test's own, on loopback, that can crash and come back."""

from __future__ import annotations

import itertools
import os
import shutil
import signal
import subprocess
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any, Final

from tests.process.ports import HOST, claimed_base_port
from tests.programs import program

WAIT_S: Final = 90.0


class Postgres:
    def __init__(self, folder: Path, port: int) -> None:
        self.url = f"postgresql://parti@{HOST}:{port}/postgres?sslmode=disable"
        self._programs = program("postgres").resolve().parent
        self._folder, self._port = folder, port
        self._numbers = itertools.count()
        self._process: subprocess.Popen[bytes] | None = None
        self._how: dict[str, Any] = {"cwd": folder}
        if os.geteuid() == 0:  # it refuses to run as root
            shutil.chown(folder, "nobody")
            self._how["user"] = "nobody"
        self._run("initdb", "data", "-U", "parti", "-A", "trust", "-E", "UTF8", "--no-locale", "-N")

    def fresh_url(self) -> str:
        """Of an empty schema."""
        schema = f"s{next(self._numbers)}"
        self.sql(f"CREATE SCHEMA {schema}")
        return f"{self.url}&search_path={schema}"

    def sql(self, statement: str) -> str:
        return self._run("psql", "-XAt", "-c", statement, self.url)

    def start(self) -> None:
        command = [
            self._programs / "postgres",
            "-D",
            "data",
            "-h",
            HOST,
            f"-p{self._port}",
            "-k",
            "",
        ]
        deadline = time.monotonic() + WAIT_S
        while time.monotonic() < deadline:
            # After a crash it ends at once while a process of the former server is left.
            if self._process is None or self._process.poll() is not None:
                with (self._folder / "log").open("a") as log:
                    self._process = subprocess.Popen(command, stdout=log, stderr=log, **self._how)
            with suppress(subprocess.CalledProcessError):
                self.sql("SELECT 1")
                return
            time.sleep(0.05)
        raise TimeoutError((self._folder / "log").read_text()[-2000:])

    def crash(self) -> None:
        """End all its processes in the middle of their work; the next start replays the log."""
        if self._process is not None:
            self._process.send_signal(signal.SIGQUIT)
            self._process.wait(WAIT_S)

    def _run(self, name: str, *arguments: str) -> str:
        command = [str(self._programs / name), *arguments]
        return subprocess.check_output(
            command, stderr=subprocess.PIPE, text=True, timeout=WAIT_S, **self._how
        ).strip()


@contextmanager
def running_postgres() -> Iterator[Postgres]:
    with tempfile.TemporaryDirectory(prefix="parti-pg-") as folder, claimed_base_port() as port:
        server = Postgres(Path(folder), port)
        try:
            server.start()
            yield server
        finally:
            server.crash()
