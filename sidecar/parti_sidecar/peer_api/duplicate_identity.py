"""Two processes under one member's identity: its disk was copied, or its machine cloned.

Both would vote in one name and end each other's sessions. A member has one address at a time. So
one that comes from another address than the known one is asked about there: if a process answers
that is not the one that came, the newcomer is refused for as long as that one lives, and some time
more, for a member that is only started again must find its place free.
"""

from __future__ import annotations

import logging
import time

import msgspec

from parti_common.logs import event
from parti_proto import peer_pb2
from parti_shard.errors import PartiError, Reason, refuse
from parti_shard.ids import MemberId
from parti_sidecar.host.host import Host
from parti_sidecar.peer_api.dialling import ask_port
from parti_sidecar.peer_api.handshake import LocalPeer, this_run

ASK_TIMEOUT_S = 1.0  # whoever comes from another address waits so long at most
RESERVED_S = 60.0  # for the rightful process, since it was heard last
DUPLICATES_MAX = 1_024  # of which the newest are remembered

_log = logging.getLogger(__name__)


class _Duplicate(msgspec.Struct, frozen=True):
    """A process that was refused, and where the rightful one was heard last."""

    run: int
    alive_at: str
    heard_s: float


class DuplicateDetector:
    """See the module's docstring."""

    def __init__(self, host: Host) -> None:
        self._host = host
        self._known: dict[MemberId, _Duplicate] = {}

    async def refuse(self, member: MemberId, address: str, run: int) -> None:
        """Raise PartiError if another process than this `run` is the member."""
        if run in (0, this_run()) or not address:
            return  # an old program, which does not say it, or this very process
        if member == self._host.me:
            self._refuse(member, address, _Duplicate(run, "this address", time.monotonic()))
        known = self._host.address_of(member)
        if known in ("", address):
            return
        duplicate = self._known.get(member)
        if await self._run_at(known, member) not in (0, run):
            self._refuse(member, address, _Duplicate(run, known, time.monotonic()))
        if duplicate is not None and duplicate.run == run:
            if time.monotonic() - duplicate.heard_s < RESERVED_S:
                self._refuse(member, address, duplicate)
            del self._known[member]

    async def _run_at(self, address: str, member: MemberId) -> int:
        """Which process is that member there; 0: none, or one that does not say.

        This member gives no address of its own, so that it is not asked about in turn.
        """
        cluster = self._host.membership
        me = LocalPeer(cluster.cluster_id, self._host.me, "", cluster.incarnation)
        request = peer_pb2.StreamPortRequest(handshake=me.handshake(member))
        try:
            reply = await ask_port(address, request, self._host.credentials, ASK_TIMEOUT_S)
        except PartiError:
            return 0
        run: int = reply.run
        return run

    def _refuse(self, member: MemberId, address: str, duplicate: _Duplicate) -> None:
        before = self._known.pop(member, None)
        self._known[member] = duplicate
        if len(self._known) > DUPLICATES_MAX:
            del self._known[next(iter(self._known))]
        if before is None or before.run != duplicate.run:
            event(
                _log,
                "a second process has the identity of a member and is refused",
                level=logging.WARNING,
                id=f"{member:016x}",
                address=address,
                alive_at=duplicate.alive_at,
            )
        text = (
            f"member {member:016x} is alive at {duplicate.alive_at}, and this is a second process"
            " with its identity: its disk or machine was copied. Empty the data directory here to"
            " join as a new member"
        )
        refuse(Reason.CONFLICT, text)
