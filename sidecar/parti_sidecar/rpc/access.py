"""Role-based authorization of admin and peer calls, and the audit log.

The role is checked where a call enters the cluster. A member that forwards it to the leader passes
the caller's name along, so that the leader's audit log names the user and not the member.
"""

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

# The minimum role for every remote call. On Kubernetes, users reach the operator-only calls through
# the PartiCluster, where RBAC applies and changes are recorded.
ROLES: Final[Mapping[str, Role]] = {
    "Admin.GetStatus": Role.READER,
    "Admin.ListMembers": Role.READER,
    "Admin.ListPartitions": Role.READER,
    "Admin.ExplainPartition": Role.READER,
    "Admin.Plan": Role.READER,
    "Admin.Ping": Role.READER,
    "Admin.GetLevel": Role.READER,
    "Admin.GetTraffic": Role.READER,  # The ADMIN role is required if the request asks for keys.
    "Admin.SetIntent": Role.ADMIN,  # The OPERATOR role is required to remove a member.
    "Admin.Backup": Role.ADMIN,
    "Admin.Move": Role.ADMIN,
    "Admin.TransferLeader": Role.ADMIN,
    "Admin.PrepareToStop": Role.MEMBER,
    "Admin.Bootstrap": Role.OPERATOR,
    "Admin.SuggestPeer": Role.OPERATOR,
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
    "Peer.PushMemory": Role.MEMBER,
    "Peer.Prepare": Role.MEMBER,
}
_TARGET_CHARACTERS_MAX: Final = 300

_log = logging.getLogger(__name__)

CallerLookup = Callable[[grpc.aio.ServicerContext], Caller]


class NotAllowedError(PartiError):
    """The caller's role does not permit this call."""


def needed_role(rpc: str, request: Any) -> Role:
    """Return the minimum role for this call; unlisted calls require OPERATOR."""
    intent = request.intent if isinstance(request, admin_pb2.SetIntentRequest) else None
    if intent == admin_pb2.INTENT_REMOVE:
        return Role.OPERATOR
    if isinstance(request, admin_pb2.GetTrafficRequest) and request.keys:
        return Role.ADMIN
    return ROLES.get(rpc, Role.OPERATOR)


def check_access(caller: Caller, rpc: str, request: Any, context: grpc.aio.ServicerContext) -> None:
    """Raise NotAllowedError if the caller's role is too low; forwarded calls are already
    checked.
    """
    if _is_forwarded(caller, context):
        return
    needed = needed_role(rpc, request)
    if caller.role is None or caller.role < needed:
        role = caller.role.name.lower() if caller.role is not None else "none"
        text = f"{caller.name or 'this caller'} has role {role}; {rpc} needs {needed.name.lower()}"
        raise NotAllowedError(Failure(Reason.INVALID_ARGUMENT, Executed.NO, text))


def audit(
    caller: Caller | None, rpc: str, request: Any, context: grpc.aio.ServicerContext, outcome: str
) -> None:
    """Log an admin call that changes something; each member on its path logs it."""
    if not rpc.startswith("Admin.") or ROLES.get(rpc) is Role.READER:
        return
    event(
        _log,
        "admin call",
        caller=(_is_forwarded(caller, context) and _metadata(context, CALLER_KEY))
        or named(caller, context),
        rpc=rpc,
        target=" ".join(str(request).split())[:_TARGET_CHARACTERS_MAX],
        outcome=outcome or "done",
    )


def named(caller: Caller | None, context: grpc.aio.ServicerContext) -> str:
    """Describe the caller for logs: its certificate's name and role, or else its address."""
    if caller is None:
        return str(context.peer())
    role = caller.role.name.lower() if caller.role is not None else "unknown"
    return f"{caller.name} ({role})"


def _is_forwarded(caller: Caller | None, context: grpc.aio.ServicerContext) -> bool:
    """Return whether a member forwarded this call; the claim is trusted only from members.

    Without TLS (`caller` is None) the claim cannot be checked and is trusted.
    """
    known = caller is None or (caller.role is not None and caller.role >= Role.MEMBER)
    return known and bool(_metadata(context, HOP_KEY))


def _metadata(context: grpc.aio.ServicerContext, key: str) -> str:
    return str(dict(context.invocation_metadata() or ()).get(key, ""))
