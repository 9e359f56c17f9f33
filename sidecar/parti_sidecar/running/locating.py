"""The interface through which members are found; `peer_api` implements it."""

from __future__ import annotations

from typing import Protocol

from parti_proto import peer_pb2
from parti_shard.ids import MemberId


class Locator(Protocol):
    """Finds a member under its advertised address, or at the IP address that it has announced."""

    def note_ip(self, member: MemberId, ip: str) -> None:
        """Record the IP address that a member has announced. Anything else is ignored."""
        ...

    def ip_of(self, member: MemberId) -> str:
        """Return the member's last known IP address, or ""."""
        ...

    async def ask_port(
        self, request: peer_pb2.StreamPortRequest, timeout_s: float, *, asks_others: bool = True
    ) -> tuple[str, peer_pb2.StreamPortReply]:
        """Return the address at which the handshake's member has answered, and its answer.

        Raises PartiError with the failure of the advertised address.
        """
        ...

    async def address_for_call(self, member: MemberId, timeout_s: float) -> str:
        """Return an address at which the member answers, or else its advertised one, or ""."""
        ...
