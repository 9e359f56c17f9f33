"""The first words on every stream between members, in both directions."""

from __future__ import annotations

import os
import secrets
from functools import cache
from typing import Protocol

import msgspec

from parti_proto import peer_pb2
from parti_shard.errors import Failure, MalformedFrameError, PartiError, Reason
from parti_shard.ids import MemberId
from parti_shard.levels import FIRST_LEVEL, NEWEST_LEVEL, program_for
from parti_shard.limits import PROTOCOL_VERSION
from parti_sidecar.host.host import Host, PeerHandshake


@cache
def _run_of(_pid: int) -> int:
    return secrets.randbits(63) + 1


def this_run() -> int:
    """A number that no other process has, not even one that was forked from the same program."""
    return _run_of(os.getpid())


class LocalPeer(msgspec.Struct, frozen=True):
    """Who this member is to its peers."""

    cluster_id: str
    me: MemberId
    address: str  # where its peer API listens
    incarnation: int = 0
    level: int = NEWEST_LEVEL  # that this program can

    def handshake(self, to: MemberId) -> peer_pb2.Handshake:
        """What this member says first to another."""
        return peer_pb2.Handshake(
            protocol_version=PROTOCOL_VERSION,
            cluster_id=self.cluster_id,
            from_member=self.me,
            to_member=to,
            from_address=self.address,
            incarnation=self.incarnation,
            level=self.level,
            run=this_run(),
        )


class HasHandshake(Protocol):
    """A message that may carry a handshake."""

    @property
    def handshake(self) -> peer_pb2.Handshake: ...
    def HasField(self, field_name: str, /) -> bool: ...  # noqa: N802  # protobuf's name


def cannot_follow(can: int, level: int) -> Failure | None:
    """Why a program must be kept out of a cluster of this level, if it must: it would end as soon
    as it reads the log.
    """
    if can >= level:
        return None
    text = f"this cluster is at level {level}: run {program_for(level)} here"
    return Failure(Reason.PROTOCOL_VERSION, message=text)


def handshake_failure(
    said: PeerHandshake, local: LocalPeer, level: int = FIRST_LEVEL
) -> Failure | None:
    """Why a peer must be refused by this member of a cluster of this level, if it must."""
    if said.protocol_version != PROTOCOL_VERSION:
        text = f"protocol {said.protocol_version}, this member speaks {PROTOCOL_VERSION}"
        return Failure(Reason.PROTOCOL_VERSION, message=text)
    if said.cluster_id != local.cluster_id:
        text = f"this is cluster {local.cluster_id}, not {said.cluster_id}"
        return Failure(Reason.WRONG_CLUSTER, message=text)
    if said.incarnation != local.incarnation:
        text = f"incarnation {local.incarnation} of {local.cluster_id}, not {said.incarnation}"
        earlier = said.incarnation < local.incarnation
        return Failure(Reason.LEFT_BEHIND if earlier else Reason.WRONG_CLUSTER, message=text)
    if said.to_member != local.me:
        text = f"member {local.me:016x} listens here, not {said.to_member:016x}"
        return Failure(Reason.UNKNOWN_MEMBER, message=text)
    return cannot_follow(said.level, level)


def accept_handshake(host: Host, frame: HasHandshake) -> PeerHandshake:
    """Check the handshake and record the peer as reachable. Raises PartiError if it is refused."""
    handshake = check_handshake_frame(host, frame)
    host.peer_heard(handshake)
    return handshake


def check_handshake_frame(host: Host, frame: HasHandshake) -> PeerHandshake:
    """Check who speaks. Raises PartiError with the host's reason when it must be refused."""
    if not frame.HasField("handshake"):
        raise MalformedFrameError("the first frame of a peer must hold a handshake")
    said = frame.handshake
    handshake = PeerHandshake(
        protocol_version=said.protocol_version,
        cluster_id=said.cluster_id,
        from_member=MemberId(said.from_member),
        to_member=MemberId(said.to_member),
        from_address=said.from_address,
        incarnation=said.incarnation,
        run=said.run,
        level=said.level or FIRST_LEVEL,
    )
    failure = host.check_handshake(handshake)
    if failure is not None:
        raise PartiError(failure)
    return handshake
