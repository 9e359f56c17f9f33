"""A member that hears of no leader says at the names to join where it is.

A leader that joined while this member was away knows its old address at best, and all whom this
member knew may be gone: then neither finds the other by what it knows. Nor does a member that was
removed hear of it from those whom it knew, once they are gone as well.
"""

from __future__ import annotations

import asyncio
from typing import Protocol

from parti_shard.errors import Reason
from parti_shard.member.member import Member
from parti_sidecar.membership.forced_quorum import quorum_seen
from parti_sidecar.membership.join import Joiner

ALONE_S = 3.0  # between two looks; longer than an election takes


class RejoinHost(Protocol):
    """What it takes of the driver."""

    def now_ms(self) -> int: ...
    def left_behind(self, told_by: str) -> None: ...


async def rediscover_leader(host: RejoinHost, member: Member, joiner: Joiner) -> None:
    """Ask around whenever nobody leads, as long as the process runs."""
    try:
        while True:
            await asyncio.sleep(ALONE_S)
            if quorum_seen(member, host.now_ms()):
                continue
            for address, failure in (await joiner.announce_address()).items():
                if failure.reason is Reason.UNKNOWN_MEMBER:
                    host.left_behind(address)
    finally:
        await joiner.close()
