"""One unary call to a member, on a channel of its own, and so to a freshly resolved address."""

from __future__ import annotations

from typing import TypeVar

import grpc.aio
from google.protobuf.message import Message

from parti_common.grpc_transport import Purpose, open_channel
from parti_shard.errors import PartiError, Reason, refuse
from parti_shard.ids import MemberId
from parti_sidecar.host.host import Host
from parti_sidecar.rpc.status import failure_of

Reply = TypeVar("Reply", bound=Message)


async def call_member(
    host: Host,
    member: MemberId,
    method: str,
    request: Message,
    reply: type[Reply],
    timeout_s: float,
    metadata: tuple[tuple[str, str], ...] = (),
) -> Reply:
    """Raises PartiError with what the member says, or because it cannot be reached."""
    address = host.address_of(member)
    if not address:
        refuse(Reason.UNKNOWN_MEMBER, "the member's address is not known here")
    async with open_channel(address, Purpose.CALLS, host.credentials) as channel:
        call = channel.unary_unary(
            method,
            request_serializer=type(request).SerializeToString,
            response_deserializer=reply.FromString,
        )
        try:
            answer: Reply = await call(request, timeout=timeout_s, metadata=metadata)
        except grpc.aio.AioRpcError as error:
            raise PartiError(failure_of(error)) from error
    return answer
