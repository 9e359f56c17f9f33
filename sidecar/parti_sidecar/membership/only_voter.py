"""Detects that the only voter of a cluster was started from a copy of another process's disk.

Any other member needs votes or a leader, and peers refuse a copy (`peer_api/duplicate_identity`). A
single voter elects itself, so its copy would own every partition a second time unnoticed.

The voter therefore probes the `join` addresses until one answers, which may be its own. Of two
processes with the same list, only the later one finds the other, and the earlier one continues.
"""

import asyncio
import logging
from collections.abc import Iterable, Sequence

from parti_common.logs import event
from parti_proto import peer_pb2
from parti_shard.errors import Executed, Failure, PartiError, Reason
from parti_sidecar.membership.join import CannotJoinError
from parti_sidecar.membership.resolver import Resolver
from parti_sidecar.peer_api.dialling import ask_port
from parti_sidecar.peer_api.handshake import LocalPeer
from parti_sidecar.running.sidecar import RunningSidecar

ASK_AGAIN_S = 3.0
_COPY = Failure(
    Reason.CONFLICT,
    Executed.NO,
    "the process there has this member's identity, so one of the two is a copy of the other's disk"
    " or machine. Empty the copy's data directory, and it joins as a new member",
)

_log = logging.getLogger(__name__)


async def end_if_copied(sidecar: RunningSidecar, names: Sequence[str], advertised: str) -> None:
    """Raise CannotJoinError if another process at one of the names has this member's identity."""
    cluster, resolver = sidecar.membership, Resolver()
    local = LocalPeer(cluster.cluster_id, sidecar.me, advertised, cluster.incarnation)
    is_logged = False
    try:
        while _votes_alone(sidecar):
            found = await resolver.resolve(names)
            addresses = {address for each in found.values() for address in each}
            # Check again: at start-up the latest configuration change may not be applied yet.
            if not _votes_alone(sidecar) or await _any_answers(sidecar, local, addresses):
                return
            if not is_logged:
                is_logged = True
                text = "no address in join answers; the only voter keeps looking for a copy there"
                event(_log, text, join=", ".join(names))
            await asyncio.sleep(ASK_AGAIN_S)
    finally:
        await resolver.close()


def _votes_alone(sidecar: RunningSidecar) -> bool:
    return sidecar.member is not None and tuple(sidecar.member.voters) == (sidecar.me,)


async def _any_answers(sidecar: RunningSidecar, local: LocalPeer, addresses: Iterable[str]) -> bool:
    """Probe all addresses concurrently, so that a silent one cannot delay the check."""
    try:
        async with asyncio.TaskGroup() as group:
            asked = [group.create_task(_answers(sidecar, local, each)) for each in addresses]
    except ExceptionGroup as failed:
        raise failed.exceptions[0] from None
    return any(each.result() for each in asked)


async def _answers(sidecar: RunningSidecar, local: LocalPeer, address: str) -> bool:
    """Return whether a member of any cluster answers a handshake addressed to this member's id."""
    request = peer_pb2.StreamPortRequest(handshake=local.handshake(local.me))
    try:
        await ask_port(address, request, sidecar.credentials)
    except PartiError as error:
        reason = error.failure.reason
        if reason is Reason.CONFLICT:
            raise CannotJoinError(address, _COPY) from None
        if reason is Reason.WRONG_CLUSTER:
            text = "join names another cluster; this member continues as the only voter of its own"
            event(_log, text, level=logging.WARNING, address=address, message=error.failure.message)
        return reason in (Reason.WRONG_CLUSTER, Reason.UNKNOWN_MEMBER)
    return True
