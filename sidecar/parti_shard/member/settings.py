"""The settings that the pure `Member` needs."""

import msgspec

from parti_kv.limits import STORE_BYTES_MAX
from parti_raft.replica.values import ReplicaLimits
from parti_shard.leases.profile import Profile
from parti_shard.levels import FIRST_LEVEL
from parti_shard.limits import LEVEL_AFTER_MS, RouterLimits


class MemberSettings(msgspec.Struct, frozen=True):
    """A member's profile, limits and timings."""

    profile: Profile
    router: RouterLimits = msgspec.field(default_factory=RouterLimits)
    replica: ReplicaLimits = msgspec.field(default_factory=ReplicaLimits)
    # How long messages are still admitted after the lease ends. A value above 0 gives up the
    # single-owner guarantee (G1).
    available_for_ms: int = 0
    # How long a member that is being removed still routes its clients' messages.
    removal_grace_ms: int = 0
    store_bytes_max: int = STORE_BYTES_MAX  # the store's size limit, applied when this member leads
    # How long all members must support a new format level before the cluster uses it.
    level_after_ms: int = LEVEL_AFTER_MS
    oldest_level: int = FIRST_LEVEL  # the cluster rises to this level without that wait
