"""Starts one gateway process, talks to it, and kills it if it hangs."""

import asyncio
import logging
import os
import socket
import subprocess
import sys
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Final, cast

import msgspec

from parti_common.logs import LogFormat, LogLevel, event
from parti_common.net.handover import start_protocol
from parti_gateway import control
from parti_gateway.packets import PacketReader

# The watchdog counts its own checks instead of time, so a pause of the whole pod does not count.
CHECK_S: Final = 1.0
STOPPED_CHECKS: Final = 3  # without a message and without running
SILENT_CHECKS: Final = 60  # without a message
EXIT_POLL_S: Final = 0.01

_log = logging.getLogger(__name__)


class Launch(msgspec.Struct, frozen=True):
    """All that a gateway process needs to start. `files` are the control, client, link sockets."""

    settings: control.Settings
    tls_dir: str
    log_format: LogFormat
    log_level: LogLevel
    member_name: str
    has_access_log: bool
    files: tuple[int, ...] = ()


class Child(asyncio.Protocol):
    """One gateway process. `exited` is set when it can no longer pass any byte."""

    def __init__(self, on_notice: Callable[[control.Notice], None]) -> None:
        self.exited = asyncio.Event()
        self.is_serving = False
        self._on_notice = on_notice
        self._reader = PacketReader()
        self._closed = asyncio.Event()
        self._silent_checks = 0

    async def start(self, launch: Launch, listeners: Sequence[socket.socket]) -> None:
        """Start the process, which inherits the listening sockets. Raises OSError."""
        ours, theirs = socket.socketpair()
        files = (theirs.fileno(), *(each.fileno() for each in listeners))
        argument = msgspec.json.encode(msgspec.structs.replace(launch, files=files)).decode()
        try:
            # Unlike asyncio's functions, Popen runs no fork handlers, which gRPC's threads break.
            self._process = subprocess.Popen(  # noqa: S603, ASYNC220
                [sys.executable, "-P", "-m", "parti_sidecar.gateway_main", argument],
                stdin=subprocess.DEVNULL,
                pass_fds=files,
                env=os.environ | {"PYTHONPATH": os.pathsep.join(filter(None, sys.path))},
            )
        except OSError:
            ours.close()
            raise
        finally:
            theirs.close()
        await start_protocol(ours, lambda: self)
        event(_log, "gateway process started", pid=self._process.pid)

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast("asyncio.Transport", transport)

    def data_received(self, data: bytes) -> None:
        self._silent_checks, self.is_serving = 0, not self._closed.is_set()
        for payload in self._reader.feed(data):
            self._on_notice(control.NOTICES.decode(payload))

    def connection_lost(self, _error: Exception | None) -> None:
        self.is_serving = False
        self._closed.set()

    def send(self, *orders: control.Order) -> None:
        """Send orders; they are dropped if the process is gone."""
        if orders and not self._transport.is_closing():
            self._transport.write(b"".join(map(control.encode, orders)))

    def kill(self, why: str) -> None:
        """Kill the process, unless it is already exiting."""
        if not self._closed.is_set():
            event(_log, "killing the gateway process", level=logging.ERROR, why=why)
            self._process.kill()
            self._closed.set()

    async def watch(self) -> None:
        """Return when the process closes its socket or has been killed for hanging.

        A busy process is silent too, so silence alone counts only after a long time.
        """
        used, stopped_checks = None, 0
        while not self._closed.is_set():
            try:
                async with asyncio.timeout(CHECK_S):
                    await self._closed.wait()
            except TimeoutError:
                before, used = used, _processor_time(self._process.pid)
                stands_still = self._silent_checks and used is not None and used == before
                stopped_checks = stopped_checks + 1 if stands_still else 0
                self._silent_checks += 1
                if stopped_checks >= STOPPED_CHECKS or self._silent_checks > SILENT_CHECKS:
                    self.kill(f"it has been silent for {self._silent_checks * CHECK_S:g} s")

    async def end(self) -> int:
        """End the process if it still runs, and return its exit code."""
        self._closed.set()
        self._transport.abort()
        self._process.kill()
        while (code := self._process.poll()) is None:  # noqa: ASYNC110 - Popen has no event
            await asyncio.sleep(EXIT_POLL_S)
        self.exited.set()
        return code


def _processor_time(pid: int) -> int | None:
    """Return a process's CPU ticks; None if it is runnable, or the system is not Linux."""
    try:
        fields = Path(f"/proc/{pid}/stat").read_bytes().rpartition(b")")[2].split()
    except OSError:
        return None
    return None if fields[0] == b"R" else int(fields[11]) + int(fields[12])
