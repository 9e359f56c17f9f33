"""The interface through which the engine sends to other members; `peer_api` implements it."""

from typing import Protocol

from parti_shard.ids import MemberId


class Links(Protocol):
    """Streams to the other members."""

    def send(self, member: MemberId, raft: list[bytes], session: list[bytes]) -> None:
        """Queue one frame; it may be lost."""
        ...

    def send_snapshot(self, member: MemberId, message: bytes, data: bytes) -> None:
        """Start a snapshot transfer; its result is reported through `snapshot_sent`."""
        ...
