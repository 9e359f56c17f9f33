"""All outgoing streams to other members: Frames, Forward and snapshots.

Sending is fire-and-forget for the driver. Links are created on first use and closed by `forget`.
"""

import asyncio
import logging
import random
from collections.abc import Iterable
from typing import Protocol

from parti_common.logs import event
from parti_shard.ids import MemberId
from parti_shard.member.router import Router
from parti_sidecar.peer_api.forward_link import ForwardLink
from parti_sidecar.peer_api.handshake import LocalPeer
from parti_sidecar.peer_api.link import LinkStats
from parti_sidecar.peer_api.raft_link import FramesLink
from parti_sidecar.peer_api.snapshot_transfer import SnapshotSender
from parti_sidecar.running.links import Links
from parti_sidecar.running.peers import PeerSidecar

RENEW_EVERY_S = 0.05
UNREACHED_S = 5.0  # warn if no peer has dialled back within this time

_log = logging.getLogger(__name__)


class MemberLinks(Links, Protocol):
    """The outgoing links as the driver uses them."""

    def hold_forwards(self, members: Iterable[MemberId]) -> None:
        """Ensure that there is a Forward link to each of these owners."""
        ...

    def heard(self, member: MemberId) -> None:
        """Redial at once, because the peer has just connected to this member."""
        ...

    def forget(self, member: MemberId) -> None:
        """Close all links to a member that has left."""
        ...

    def outdated(self) -> int:
        """Return the number of streams that were dialled with superseded TLS credentials."""
        ...

    def failing(self) -> dict[MemberId, str]:
        """Return the members to which a link fails, each with how it fails."""
        ...

    def renew(self) -> None:
        """Redial the streams whose TLS credentials are outdated."""
        ...

    async def close(self) -> None:
        """Close all links."""
        ...


class PeerLinks:
    """The outgoing links to other members, over real network connections."""

    def __init__(self, sidecar: PeerSidecar, router: Router, local: LocalPeer) -> None:
        self.stats = LinkStats()
        self._sidecar = sidecar
        self._router = router
        self._local = local
        self._frames: dict[MemberId, FramesLink] = {}
        self._forwards: dict[MemberId, ForwardLink] = {}
        self._snapshots: dict[MemberId, asyncio.Task[None]] = {}
        self._ending: set[asyncio.Task[None]] = set()
        self._expect_call()
        sidecar.locator.detours.watchers.append(self._reroute)

    def send(self, member: MemberId, raft: list[bytes], session: list[bytes]) -> None:
        """Queue Raft and session messages; they are dropped if the queue is full."""
        link = self._frames.get(member)
        if link is None:
            link = FramesLink(self._sidecar, member, self.stats, self._local)
            self._frames[member] = link
        link.send(raft, session)

    def send_snapshot(self, member: MemberId, message: bytes, data: bytes) -> None:
        """Start a snapshot transfer, replacing a running one; `snapshot_sent` reports the
        result.
        """
        older = self._snapshots.get(member)
        if older is not None:
            older.cancel()
            self._end(older)
        task = asyncio.create_task(self._send_snapshot(member, message, data))
        self._snapshots[member] = task

    def hold_forwards(self, members: Iterable[MemberId]) -> None:
        """Ensure that there is a Forward link to each of these owners (`Router.peers_wanted`)."""
        wanted = list(members)
        random.shuffle(wanted)  # or all members would dial the same one first
        for member in wanted:
            link = self._forwards.get(member)
            if link is None:
                link = ForwardLink(self._sidecar, member, self.stats, self._local, self._router)
                self._forwards[member] = link
            link.ask()

    def heard(self, member: MemberId) -> None:
        """Redial at once, because the peer has just connected to this member."""
        self._unreached.cancel()
        for links in (self._frames, self._forwards):
            link = links.get(member)
            if link is not None:
                link.hurry()

    def forget(self, member: MemberId) -> None:
        """Close all links to a member that has left."""
        for links in (self._frames, self._forwards):
            link = links.pop(member, None)
            if link is not None:
                self._end(asyncio.create_task(link.close()))
        snapshot = self._snapshots.pop(member, None)
        if snapshot is not None:
            snapshot.cancel()
            self._end(snapshot)

    def outdated(self) -> int:
        """Return the number of streams that were dialled with superseded TLS credentials."""
        links = (*self._frames.values(), *self._forwards.values())
        return sum(link.is_outdated for link in links)

    def failing(self) -> dict[MemberId, str]:
        """Return the members to which a link fails, each with how it fails."""
        links = (*self._frames.values(), *self._forwards.values())
        return {link.member: problem for link in links if (problem := link.problem)}

    def renew(self) -> None:
        """Redial the outdated streams, staggered to spread the cost of the handshakes."""
        links = [*self._frames.values(), *self._forwards.values()]
        # Redial in random order, because all members renew their links at the same time.
        random.shuffle(links)
        for position, link in enumerate(links):
            link.renew(position * RENEW_EVERY_S)

    async def close(self) -> None:
        """Close all links and wait until they have ended."""
        self._unreached.cancel()
        members = [*self._frames, *self._forwards, *self._snapshots]
        for member in members:
            self.forget(member)
        if self._ending:
            await asyncio.wait(self._ending)

    def _reroute(self, member: MemberId) -> None:
        """Move the member's links to its new path."""
        for links in (self._frames, self._forwards):
            link = links.get(member)
            if link is not None:
                link.hurry()
                link.renew()

    def _expect_call(self) -> None:
        """Schedule a warning for the case that no peer connects to this member.

        Peers answer on streams that they dial, so they cannot report that dialling fails. A
        connection is expected once this member has reached a peer, or has joined and awaits the
        table.
        """
        member = self._sidecar.member
        owed = self.stats.opened or (member is not None and not member.table.partitions)
        then = self._warn_unreached if owed else self._expect_call
        self._unreached = asyncio.get_running_loop().call_later(UNREACHED_S, then)

    def _warn_unreached(self) -> None:
        text = "no other member has reached this one: is its address wrong or unreachable?"
        event(_log, text, level=logging.WARNING, address=self._local.address)

    def _end(self, task: asyncio.Task[None]) -> None:
        self._ending.add(task)
        task.add_done_callback(self._ending.discard)

    async def _send_snapshot(self, member: MemberId, message: bytes, data: bytes) -> None:
        try:
            sent = await SnapshotSender(self._sidecar, self._local, member).send(message, data)
        except asyncio.CancelledError:
            raise
        except Exception as error:  # noqa: BLE001  # this task is never awaited: fail the process
            self._sidecar.fail(error)
            return
        if self._snapshots.get(member) is asyncio.current_task():
            del self._snapshots[member]
        self.stats.snapshots_sent += sent
        self.stats.snapshots_failed += not sent
        self._sidecar.snapshot_sent(member, ok=sent)
        self._sidecar.settle()
