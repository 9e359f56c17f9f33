"""The only voter of a cluster asks at the names to join whether its disk is a copy.

Any other member needs votes or a leader, and those refuse a copy (`peer_api/doubles.py`). The only
voter elects itself: its copy would own every partition a second time, and never ask anybody.

It asks until somebody has answered, and this process counts as somebody. So of two with the same
list of names only the later one finds the other, and the one that was there first goes on.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Iterable, Sequence

from parti_common.logs import event
from parti_proto import peer_pb2
from parti_shard.errors import Executed, Failure, PartiError, Reason
from parti_sidecar.host.host import Host
from parti_sidecar.membership.join import CannotJoinError
from parti_sidecar.membership.resolver import Resolver
from parti_sidecar.peer_api.dialling import ask_port
from parti_sidecar.peer_api.handshake import LocalPeer

ASK_AGAIN_S = 3.0
_COPY = Failure(
    Reason.CONFLICT,
    Executed.NO,
    "the process there has this member's identity, so one of the two is a copy of the other's disk"
    " or machine. Empty the copy's data directory, and it joins as a new member",
)

_log = logging.getLogger(__name__)


async def end_if_copied(host: Host, names: Sequence[str], advertised: str) -> None:
    """Raises CannotJoinError if another process at one of the names is this member."""
    cluster, resolver = host.membership, Resolver()
    local = LocalPeer(cluster.cluster_id, host.me, advertised, cluster.incarnation)
    try:
        while _votes_alone(host):
            found = await resolver.resolve(names)
            addresses = {address for each in found.values() for address in each}
            # At the start, the log may not have been applied up to the newest voters.
            if not _votes_alone(host) or await _any_answers(host, local, addresses):
                return
            await asyncio.sleep(ASK_AGAIN_S)
    finally:
        await resolver.close()


def _votes_alone(host: Host) -> bool:
    return host.member is not None and tuple(host.member.voters) == (host.me,)


async def _any_answers(host: Host, local: LocalPeer, addresses: Iterable[str]) -> bool:
    """All at once: an address that is silent must not delay the end until after the election."""
    try:
        async with asyncio.TaskGroup() as group:
            asked = [group.create_task(_answers(host, local, each)) for each in addresses]
    except ExceptionGroup as failed:
        raise failed.exceptions[0] from None
    return any(each.result() for each in asked)


async def _answers(host: Host, local: LocalPeer, address: str) -> bool:
    """Whether a member of any cluster is there. It is greeted as if it were this one."""
    request = peer_pb2.StreamPortRequest(handshake=local.handshake(local.me))
    try:
        await ask_port(address, request, host.credentials)
    except PartiError as error:
        reason = error.failure.reason
        if reason is Reason.CONFLICT:
            raise CannotJoinError(address, _COPY) from None
        if reason is Reason.WRONG_CLUSTER:
            text = "join names another cluster; this member goes on as the only voter of its own"
            event(_log, text, level=logging.WARNING, address=address, message=error.failure.message)
        return reason in (Reason.WRONG_CLUSTER, Reason.UNKNOWN_MEMBER)
    return True
