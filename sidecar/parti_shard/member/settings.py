"""The settings that the pure `Member` needs."""

from __future__ import annotations

import msgspec

from parti_kv.limits import STORE_BYTES_MAX
from parti_raft.replica.values import ReplicaLimits
from parti_shard.leases.own_session import Profile
from parti_shard.limits import LEVEL_AFTER_MS, RouterLimits


class MemberSettings(msgspec.Struct, frozen=True):
    """A member's profile, limits and timings."""

    profile: Profile
    router: RouterLimits = msgspec.field(default_factory=RouterLimits)
    replica: ReplicaLimits = msgspec.field(default_factory=ReplicaLimits)
    available_for_ms: int = 0  # admit this long after the lease ends; above 0 gives up G1
    removal_grace_ms: int = 0  # how long a member being removed continues as an origin
    store_bytes_max: int = STORE_BYTES_MAX  # the store's size limit, applied when this member leads
    level_after_ms: int = LEVEL_AFTER_MS  # how long all must support a level before it is used
