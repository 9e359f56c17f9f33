"""A container: one program and its children, under the operator's default memory limit."""

import os
import signal
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from parti_cli.dev.launching import import_path_environment
from parti_cli.dev.processes import Process, is_running, send_signal, spawn
from parti_common.kube.quantities import amount
from parti_operator.spec.sidecar_resources import DEFAULTS
from tests.bench.soak import cgroups
from tests.process.limits.memory import peak_bytes
from tests.support.waiting import eventually

LIMIT_BYTES: Final = int(amount(DEFAULTS["limits"]["memory"]))
_ENDS_WITH_PARENT: Final = ("setpriv", "--pdeathsig", "KILL")


@dataclass
class Container:
    name: str
    log: Path
    command: Sequence[str]
    variables: Mapping[str, str]
    group: Path | None
    _process: Process | None = None  # None while it is not meant to run
    _kills: int = 0
    _peak_bytes: int = 0

    def start(self) -> None:
        prefix = [*_ENDS_WITH_PARENT, *(cgroups.entering(self.group) if self.group else ())]
        environment = {**import_path_environment(), **self.variables}
        self._process = spawn([*prefix, *self.command], log=self.log, environment=environment)

    async def stop(self, number: signal.Signals) -> None:
        """Signal the program as a kubelet does, and wait for its end."""
        self.peak_mib()
        process, self._process = self._process, None
        if process is None or not is_running(process):
            return
        try:
            if number != signal.SIGKILL:
                os.kill(process.pid, number)  # not its children
                await eventually(lambda: not is_running(process), f"{self.name} stops")
        finally:
            send_signal(process, signal.SIGKILL)
            await eventually(lambda: not is_running(process), f"{self.name} is killed")

    def pids(self) -> list[int]:
        """Return the running program and then its children, such as a sidecar's gateway."""
        if self._process is None or not is_running(self._process):
            return []
        pid = self._process.pid
        return [pid, *map(int, Path(f"/proc/{pid}/task/{pid}/children").read_text().split())]

    def peak_mib(self) -> float:
        """Return the largest sum of its processes' peaks so far, over all starts."""
        with suppress(OSError, AssertionError):  # a process has just ended
            self._peak_bytes = max(self._peak_bytes, sum(map(peak_bytes, self.pids())))
        return round(self._peak_bytes / 2**20, 1)

    def supervise(self) -> str:
        """Restart the program if it has ended by itself. Return the cause of any new end."""
        has_ended = self._process is not None and not is_running(self._process)
        before, self._kills = self._kills, cgroups.kills(self.group) if self.group else 0
        if has_ended:
            self.start()
        if self._kills > before:
            return "killed for memory"
        return f"exited; see {self.log}" if has_ended else ""


@asynccontextmanager
async def container(
    folder: Path, name: str, command: Sequence[str], variables: Mapping[str, str]
) -> AsyncIterator[Container]:
    """Yield a container that is not started yet, and kill it afterwards."""
    file_name = name.replace(" ", "-")
    async with cgroups.limited_group(file_name, LIMIT_BYTES) as group:
        made = Container(name, folder / f"{file_name}.log", command, variables, group)
        try:
            yield made
        finally:
            await made.stop(signal.SIGKILL)
