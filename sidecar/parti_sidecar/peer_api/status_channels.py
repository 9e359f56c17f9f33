"""Asks the same members for their status repeatedly, on connections that stay open.

Members that lack CPU can answer within a second, but cannot also finish a TLS handshake in it.
"""

import asyncio
from collections.abc import Sequence

import grpc.aio

from parti_common.net.grpc_transport import Purpose
from parti_common.net.unary_calls import call_unary
from parti_proto import admin_pb2
from parti_shard.errors import PartiError
from parti_shard.ids import MemberId
from parti_sidecar.peer_api.member_calls import (
    ASK_TIMEOUT_S,
    PATIENT_CONNECT_MS,
    STATUS_METHOD,
    channel_to,
)
from parti_sidecar.running.sidecar import RunningSidecar


class StatusChannels:
    """One channel to each of the members that were asked last."""

    def __init__(self, sidecar: RunningSidecar) -> None:
        self._sidecar = sidecar
        self._channels: dict[MemberId, grpc.aio.Channel] = {}

    async def ask(self, members: Sequence[MemberId]) -> list[admin_pb2.Status | None]:
        """Return each member's status, or None if it has not answered in time."""
        await self.close(keep=members)
        return await asyncio.gather(*map(self._ask, members))

    async def close(self, keep: Sequence[MemberId] = ()) -> None:
        for member in self._channels.keys() - keep:
            await self._channels.pop(member).close()

    async def _ask(self, member: MemberId) -> admin_pb2.Status | None:
        if (channel := self._channels.get(member)) is None:
            if not (address := await self._sidecar.locator.address_for_call(member, ASK_TIMEOUT_S)):
                return None
            try:
                channel = self._channels[member] = await channel_to(
                    self._sidecar, address, Purpose.CALLS, PATIENT_CONNECT_MS, ASK_TIMEOUT_S
                )
            except PartiError:
                return None
        request, reply = admin_pb2.GetStatusRequest(), admin_pb2.Status
        try:
            status = await call_unary(channel, STATUS_METHOD, request, reply, ASK_TIMEOUT_S)
            if status.member_id == member:
                return status
        except grpc.aio.AioRpcError as error:
            if error.code() is grpc.StatusCode.DEADLINE_EXCEEDED:
                return None  # the channel's own timeouts end a dead connection
        await self._channels.pop(member).close()  # the member may have another address by now
        return None
