"""Chooses a member's address between the table's record and the last observed address.

Either may be newer. An observed address (from a handshake or a join reply) wins until the member's
record in the table changes. It also remains after the member is removed, so that it can be
notified. An address never identifies a member.
"""

from collections.abc import Callable

from parti_shard.ids import MemberId


class AddressBook:
    """The peer addresses of members; `recorded` returns the table's address, or ""."""

    def __init__(self, recorded: Callable[[MemberId], str]) -> None:
        self._recorded = recorded
        # For each member: its observed address, and the address that the table recorded at that
        # time.
        self._seen: dict[MemberId, tuple[str, str]] = {}

    def see(self, member: MemberId, address: str) -> None:
        """Record an observed address of a member."""
        self._seen[member] = address, self._recorded(member)

    def address_of(self, member: MemberId) -> str:
        """Return the address to dial, or "" if none is known."""
        recorded = self._recorded(member)
        seen = self._seen.get(member)
        if seen is not None and recorded not in ("", seen[1]):
            self._seen[member] = recorded, recorded  # the record may change back later
        return seen[0] if seen is not None and recorded in ("", seen[1]) else recorded

    def forget(self, member: MemberId) -> None:
        """Drop a member's observed address."""
        self._seen.pop(member, None)
