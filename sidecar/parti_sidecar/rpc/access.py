"""Who may make which call, and one line in the log for each that changes something.

The role is checked where a call enters the cluster. A member that carries it to the leader says who
made it; so the leader's log names people, and no member's certificate stands in for theirs.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Mapping
from typing import Any, Final

import grpc.aio

from parti_common.logs import event
from parti_common.net.credentials import Caller, Role
from parti_proto import admin_pb2
from parti_shard.errors import Executed, Failure, PartiError, Reason

CALLER_KEY: Final = "parti-caller"
HOP_KEY: Final = "parti-hop"

# Every call that other machines can make. What people may not do has a way through the
# PartiCluster on Kubernetes, where rights are checked and changes are recorded.
ROLES: Final[Mapping[str, Role]] = {
    "Admin.GetStatus": Role.READER,
    "Admin.ListMembers": Role.READER,
    "Admin.ListPartitions": Role.READER,
    "Admin.ExplainPartition": Role.READER,
    "Admin.Plan": Role.READER,
    "Admin.Ping": Role.READER,
    "Admin.GetLevel": Role.READER,
    "Admin.GetTraffic": Role.READER,  # but with keys: see `needed_role`
    "Admin.SetIntent": Role.ADMIN,  # but to remove a member: see `needed_role`
    "Admin.Move": Role.ADMIN,
    "Admin.TransferLeader": Role.ADMIN,
    "Admin.PrepareToStop": Role.MEMBER,
    "Admin.Bootstrap": Role.OPERATOR,
    "Admin.SetPolicy": Role.OPERATOR,
    "Admin.SetMember": Role.OPERATOR,
    "Admin.ForceNewQuorum": Role.OPERATOR,
    "Admin.DeclareItems": Role.OPERATOR,
    "Admin.RaiseLevel": Role.OPERATOR,
    "Admin.Split": Role.OPERATOR,
    "Peer.StreamPort": Role.MEMBER,
    "Peer.SnapshotOffset": Role.MEMBER,
    "Peer.Snapshot": Role.MEMBER,
    "Peer.Join": Role.MEMBER,
}
_TARGET_CHARACTERS_MAX: Final = 300

_log = logging.getLogger(__name__)

CallerLookup = Callable[[grpc.aio.ServicerContext], Caller]


class NotAllowedError(PartiError):
    """Who calls may not do this."""


def needed_role(rpc: str, request: Any) -> Role:
    """Give the lowest role that may make this call. What is not named above is for the operator."""
    intent = request.intent if isinstance(request, admin_pb2.SetIntentRequest) else None
    if intent == admin_pb2.INTENT_REMOVE:
        return Role.OPERATOR
    if isinstance(request, admin_pb2.GetTrafficRequest) and request.keys:
        return Role.ADMIN
    return ROLES.get(rpc, Role.OPERATOR)


def check_access(caller: Caller, rpc: str, request: Any, context: grpc.aio.ServicerContext) -> None:
    """Raise NotAllowedError if this caller may not. Members have checked what they carry."""
    if _is_carried(caller, context):
        return
    needed = needed_role(rpc, request)
    if caller.role is None or caller.role < needed:
        role = caller.role.name.lower() if caller.role is not None else "nothing here"
        text = f"{caller.name or 'this caller'} is {role}; {rpc} is for {needed.name.lower()}"
        raise NotAllowedError(Failure(Reason.INVALID_ARGUMENT, Executed.NO, text))


def audit(
    caller: Caller | None, rpc: str, request: Any, context: grpc.aio.ServicerContext, outcome: str
) -> None:
    """Write down a call that changes something, at each member that it comes through."""
    if not rpc.startswith("Admin.") or ROLES.get(rpc) is Role.READER:
        return
    event(
        _log,
        "admin call",
        caller=(_is_carried(caller, context) and _said(context, CALLER_KEY))
        or named(caller, context),
        rpc=rpc,
        target=" ".join(str(request).split())[:_TARGET_CHARACTERS_MAX],
        outcome=outcome or "done",
    )


def named(caller: Caller | None, context: grpc.aio.ServicerContext) -> str:
    """Who makes a call, for people: the name of a certificate, else an address."""
    if caller is None:
        return str(context.peer())
    role = caller.role.name.lower() if caller.role is not None else "unknown"
    return f"{caller.name} ({role})"


def _is_carried(caller: Caller | None, context: grpc.aio.ServicerContext) -> bool:
    """Whether a member has this call from somebody else; only members are believed that.

    None: without certificates, where nobody can know.
    """
    known = caller is None or (caller.role is not None and caller.role >= Role.MEMBER)
    return known and bool(_said(context, HOP_KEY))


def _said(context: grpc.aio.ServicerContext, key: str) -> str:
    return str(dict(context.invocation_metadata() or ()).get(key, ""))
