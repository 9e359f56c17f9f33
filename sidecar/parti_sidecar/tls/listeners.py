"""All front doors of a sidecar that has certificates."""

from __future__ import annotations

import asyncio
import logging
from pathlib import Path
from typing import Final

import grpc.aio

from parti_common.logs import event
from parti_common.net.credentials import Caller, Role
from parti_common.net.grpc_transport import BindError, join_address, split_address
from parti_common.net.listening_sockets import listening_socket
from parti_sidecar.tls.grpc_proxy import GrpcDoor, caller_of_call
from parti_sidecar.tls.listener import STRANGERS_MAX, Admit, FrontDoor
from parti_sidecar.tls.reloading import Tls
from parti_sidecar.tls.stats import DoorStats

OUTLIVES_S: Final = 60.0  # members replace their streams in that time

_log = logging.getLogger(__name__)


class Doors:
    """`directory` is for sockets between this process and itself; nobody else may read it."""

    def __init__(
        self, tls: Tls, directory: Path, stats: DoorStats, strangers_max: int = STRANGERS_MAX
    ) -> None:
        self._strangers_max = strangers_max
        self.tls = tls
        self._directory = directory
        self._stats = stats
        self._fronts: list[FrontDoor] = []
        self._behind: list[GrpcDoor] = []
        self._callers: dict[str, Caller] = {}
        self._checks: list[asyncio.TimerHandle] = []
        tls.watchers.append(self._changed)
        stats.count_plain = lambda: self.plain_members

    @property
    def plain_members(self) -> int:
        """Connections of members, and of whoever says he is one, without TLS."""
        return sum(front.guests.plain for front in self._fronts if front.for_members)

    def behind(self, name: str) -> GrpcDoor:
        """Make the place where a gRPC server listens."""
        self._behind.append(GrpcDoor(self._directory, name, self._callers))
        return self._behind[-1]

    def caller_of(self, context: grpc.aio.ServicerContext) -> Caller:
        """Tell who makes a call."""
        return caller_of_call(self._callers, context)

    def open(self, address: str, admit: Admit, least: Role) -> str:
        """Listen; gives the address with the port that was bound. Raises BindError."""
        host, port = split_address(address)
        try:
            listening = listening_socket(host, port)
        except OSError as error:
            raise BindError(address, error.strerror or str(error)) from error
        self._fronts.append(
            FrontDoor(
                listening, self.tls, self._stats, admit, least, strangers_max=self._strangers_max
            )
        )
        return join_address(host, listening.getsockname()[1])

    async def close(self) -> None:
        """Let nobody in any more."""
        if self._changed in self.tls.watchers:
            self.tls.watchers.remove(self._changed)
        for check in self._checks:
            check.cancel()
        await asyncio.gather(*(front.stop() for front in self._fronts))
        self._fronts.clear()

    def release(self) -> None:
        """After the servers have ended."""
        for behind in self._behind:
            behind.close()
        self._behind.clear()

    def _changed(self) -> None:
        """Who would not get in any more goes, after the time to dial anew."""
        loop = asyncio.get_running_loop()
        self._checks = [check for check in self._checks if check.when() > loop.time()]
        self._checks.append(loop.call_later(OUTLIVES_S, self._show_out))

    def _show_out(self) -> None:
        gone = sum(front.guests.show_out(self.tls) for front in self._fronts)
        if gone:
            self._stats.refused["outdated"] += gone
            text = "connections ended that would not be let in any more"
            event(_log, text, level=logging.WARNING, connections=gone)
