"""How a member behaves, as the pure code takes it."""

from __future__ import annotations

import msgspec

from parti_kv.limits import STORE_BYTES_MAX
from parti_raft.replica.values import ReplicaLimits
from parti_shard.leases.own_session import Profile
from parti_shard.limits import LEVEL_AFTER_MS, RouterLimits


class MemberSettings(msgspec.Struct, frozen=True):
    """How a member behaves."""

    profile: Profile
    router: RouterLimits = msgspec.field(default_factory=RouterLimits)
    replica: ReplicaLimits = msgspec.field(default_factory=ReplicaLimits)
    available_for_ms: int = 0  # mode Available: admit so long after the lease; gives up G1
    removal_grace_ms: int = 0  # being removed, go on as an origin for so long
    store_bytes_max: int = STORE_BYTES_MAX  # what the key-value store may hold, if it leads
    level_after_ms: int = LEVEL_AFTER_MS  # so long all must have been able before the level rises
