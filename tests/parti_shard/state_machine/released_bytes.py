"""One of each thing that version 0.1 writes, to compare bytes with those it wrote."""

from parti_kv.commands import CloseSession as CloseKvSession
from parti_kv.commands import Command as KvCommand
from parti_kv.commands import Configure, Op, Writes
from parti_kv.commands import ExpireSession as ExpireKvSession
from parti_kv.commands import OpenSession as OpenKvSession
from parti_kv.values import SessionId as KvSessionId
from parti_shard.errors import Reason
from parti_shard.ids import Epoch, LogIndex, MemberId, PartitionId, SessionId
from parti_shard.leases.lease import RenewAck, RenewRefusal
from parti_shard.protocol.kv_frames import KvKeep, KvKept, KvPropose, KvRefused
from parti_shard.protocol.member_frames import Frame, Propose, Proposed, Renew, RenewRefused
from parti_shard.state_machine.commands import (
    Cause,
    CloseSession,
    Command,
    DescribeMember,
    ExpireSession,
    Grant,
    Intent,
    NewMember,
    OpenSession,
    Pin,
    Rejection,
    Release,
    Require,
    Revoke,
    SetIntent,
    SetPolicy,
)
from parti_shard.state_machine.policy import Policy

ONE, TWO = MemberId(1 << 40), MemberId(2)
P, E, S = PartitionId(3), Epoch(1), SessionId(1)
FOUNDER = NewMember(ONE, "one", "one:1", "zone-a")

COMMANDS: tuple[Command, ...] = (
    OpenSession(ONE, SessionId(0), 77, "one", "one:1", "zone-a", 3, True, "0.1.0"),
    Grant(P, Epoch(0), ONE, S, Cause.ORPHAN),
    Revoke(P, E, MemberId(0), Cause.DRAIN),
    Release(P, E, S),
    SetIntent(ONE, Intent.CORDON),
    DescribeMember(ONE, "zone-b", 9),
    Pin(P, ONE),
    SetPolicy(Policy(voters_max=5)),
    Require(LogIndex(900)),
    CloseSession(SessionId(8)),
    ExpireSession(SessionId(9)),
)
FRAMES: tuple[Frame, ...] = (
    Renew(S, ONE, 5, 4, LogIndex(6), True, False, ((P, E),), ((P, 12),)),
    RenewAck(5, S, LogIndex(7)),
    RenewRefused(5, S, RenewRefusal.NOT_LEADER),
    Propose(6, b"batch"),
    Proposed(6, Reason.NO_LEADER, Rejection.WRONG_EPOCH, 1, LogIndex(7)),
    KvPropose(7, b"command"),
    KvRefused(7, Reason.OVERLOADED),
    KvKeep(8, (KvSessionId(1), KvSessionId(2))),
    KvKept(8, Reason.OK, (True, False)),
)
KV_COMMANDS: tuple[KvCommand, ...] = (
    OpenKvSession(5, 10_000, 1, 2),
    Writes([Op.PUT, Op.DELETE], [b"k", b"l"], [b"v", b""], [0, 1], [1, 2], SessionId(1)),  # type: ignore[arg-type]
    CloseKvSession(SessionId(3), 1, 2),  # type: ignore[arg-type]
    ExpireKvSession(SessionId(4)),  # type: ignore[arg-type]
    Configure(1 << 20),
)
