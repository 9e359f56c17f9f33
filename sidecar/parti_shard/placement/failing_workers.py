"""Members whose applications cannot take some partitions.

Such a member is treated as cordoned: it keeps what it serves, and what it cannot take goes to
others. A partition that no application can take speaks against nobody. It stays where it is for a
while, is tried there again and again, and then goes on to the next member.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import TypeAlias

from parti_shard.ids import MemberId, PartitionId
from parti_shard.placement.eligibility import Standing

HAND_ON_MS = 30_000

Judged: TypeAlias = Mapping[MemberId, tuple[Standing, str]]


def taken_by_nobody(
    judged: Judged, troubled: Mapping[MemberId, frozenset[PartitionId]]
) -> frozenset[PartitionId]:
    """The partitions that every member that may own some has failed to take."""
    candidates = [m for m, (standing, _) in judged.items() if standing is Standing.RECEIVES]
    if not candidates:
        return frozenset()
    return frozenset.intersection(*(troubled.get(m, frozenset()) for m in candidates))


def judge_troubled(
    judged: Judged,
    troubled: Mapping[MemberId, frozenset[PartitionId]],
    nobodys: frozenset[PartitionId],
) -> dict[MemberId, tuple[Standing, str]]:
    """Hold back the members that cannot take what others can."""
    found = dict(judged)
    for member, (standing, _) in judged.items():
        count = len(troubled.get(member, frozenset()) - nobodys)
        if standing is Standing.RECEIVES and count:
            text = f"has an application that could not take {count} partition{'s'[: count > 1]}"
            found[member] = Standing.CORDONED, text
    return found


class Wandering:
    """Partitions that no application can take, on their way from member to member."""

    def __init__(self) -> None:
        self.partitions: frozenset[PartitionId] = frozenset()
        self._since_ms: dict[PartitionId, int] = {}  # with the present member

    def follow(self, partitions: frozenset[PartitionId], now_ms: int) -> None:
        """These they are now."""
        self.partitions = partitions
        self._since_ms = {p: self._since_ms.get(p, now_ms) for p in partitions}

    def clear(self) -> None:
        """There are none, or this member does not lead any more."""
        self.follow(frozenset(), 0)

    def heir(
        self, partition: PartitionId, owner: MemberId, receivers: Iterable[MemberId], now_ms: int
    ) -> MemberId:
        """Who gets it when its owner has failed again: the owner, or after a while the next one."""
        if partition not in self.partitions or now_ms - self._since_ms[partition] < HAND_ON_MS:
            return owner
        self._since_ms[partition] = now_ms
        members = sorted(receivers)
        return next((member for member in members if member > owner), members[0])
