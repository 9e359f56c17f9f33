"""The detours of this member, as its links and its status see them.

`parti_shard.detours` decides on them, and `detour_driver.py` carries the decisions out.
"""

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from typing import Final

from parti_shard.detours import DETOUR_TIMEOUT_MS, DetourPlanner, Records
from parti_shard.ids import MemberId
from parti_sidecar.peer_api.entrances import Entrance
from parti_sidecar.rpc.stream_errors import StreamBrokenError
from parti_sidecar.running.sidecar import RunningSidecar

SMALL_PACKETS: Final = "small packets"  # in place of a relay's name, which has no spaces


def detour_text(via: str) -> str:
    """Return how a link with this detour fails, as the end of a sentence about the link."""
    if via == SMALL_PACKETS:
        return "works only with small packets: check the MTU of the path"
    return f"works only through {via}: the direct path fails"


class Detours:
    """Implements `Detouring`. Reports have no effect while `planner` is None."""

    def __init__(self, sidecar: RunningSidecar) -> None:
        self.planner: DetourPlanner | None = None  # set while the driver runs
        self.has_input = asyncio.Event()
        self.entrances: dict[MemberId, Entrance] = {}  # of the detours in use, by target
        self.watchers: list[Callable[[MemberId], None]] = []
        self._sidecar = sidecar
        self._attempts: dict[asyncio.Timeout, MemberId] = {}  # on the direct path

    def link_failed(self, member: MemberId) -> None:
        own = self._sidecar.member
        if self.planner is not None and own is not None:
            self.planner.link_failed(member, own.table.members, self._sidecar.leader())
            self.has_input.set()

    def heard(self, member: MemberId, *, on_detour: bool = False) -> None:
        if self.planner is not None:
            self.planner.heard(member, on_detour=on_detour)
            self.has_input.set()

    def address(self, member: MemberId) -> str:
        return self.entrances[member].address if member in self.entrances else ""

    def connect_ms(self, member: MemberId) -> int:
        return DETOUR_TIMEOUT_MS if member in self.entrances else 0

    @asynccontextmanager
    async def direct_attempt(self, member: MemberId) -> AsyncIterator[None]:
        """End the block with StreamBrokenError as soon as a detour to the member begins."""
        attempt = asyncio.timeout(None)
        try:
            async with attempt:
                self._attempts[attempt] = member
                yield
        except TimeoutError as error:
            raise StreamBrokenError("the direct path fails, and a detour has begun") from error
        finally:
            self._attempts.pop(attempt, None)

    def changed(self, member: MemberId) -> None:
        """Tell the users of the path to a member that its detour has begun, changed or ended."""
        for attempt, target in list(self._attempts.items()):
            if target == member:
                del self._attempts[attempt]
                attempt.reschedule(0)
        for watcher in self.watchers:
            watcher(member)

    def by_name(self, members: Records) -> dict[str, str]:
        """Return the name of each detour's target, with that of its relay or SMALL_PACKETS."""
        return {
            members[target].name: way_name(target, entrance.via, members)
            for target, entrance in self.entrances.items()
            if target in members
        }


def way_name(target: MemberId, via: MemberId, members: Records) -> str:
    """Return the name of a relay, its id if it has been removed, or SMALL_PACKETS."""
    if via == target:
        return SMALL_PACKETS
    return members[via].name if via in members else f"{via:016x}"
