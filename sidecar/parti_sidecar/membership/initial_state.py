"""A member's initial state: restored from disk, bootstrapped, or empty after a join."""

import time

from parti_common.version import VERSION
from parti_kv.sessions import Sessions
from parti_kv.store import KvStore
from parti_kv.values import SessionId
from parti_raft.replica.values import ReplicaLimits, RestoredState
from parti_raft.types import ConfState, HardState, LogIndex, Snapshot, Term
from parti_shard.errors import Reason, refuse
from parti_shard.ids import NO_MEMBER
from parti_shard.leases.profile import Profile
from parti_shard.levels import OLDEST_LEVEL
from parti_shard.member.settings import MemberSettings
from parti_shard.state_machine.cluster_machine import snapshot_head
from parti_shard.state_machine.commands import NewMember
from parti_shard.state_machine.table import Table
from parti_sidecar.config.settings import Mode, Role, SidecarConfig
from parti_sidecar.storage.base import Storage, StoredState, WriteBatch

_FIRST_TERM = Term(1)
_REPLICA = ReplicaLimits()
# The log retained after a snapshot shrinks with `snapshot_every_bytes`, but not below this.
_BEHIND_BYTES_MIN = 1 << 20
# A new cluster's session ids begin at the Unix time in this unit. No cluster opens sessions that
# fast, and the ids stay far below those of a restored cluster, which begin at the microseconds.
_SESSION_ID_NS = 10_000


def resumed(storage: Storage, stored: StoredState) -> RestoredState:
    """Return the stored Raft state of a member that already belongs to a cluster."""
    return RestoredState(
        stored.hard_state,
        storage.read_snapshot(),
        stored.floor.index,
        stored.floor.term,
        stored.entries,
    )


def founded(
    storage: Storage, stored: StoredState, table: Table, founder: NewMember, data: bytes = b""
) -> RestoredState:
    """Write and return the first state of a new cluster: a snapshot with one voter.

    A restored cluster passes its whole snapshot as `data`.

    The caller writes the identity afterwards. A crash in between leaves a member without a cluster,
    and the next start wipes the directory. A leftover snapshot is superseded by a higher index.
    """
    leftover = stored.snapshot
    index = LogIndex(leftover.index + 1 if leftover is not None else 1)
    conf = ConfState(voters=(founder.member,))
    snapshot = Snapshot(index, _FIRST_TERM, conf, data or _first_snapshot(table))
    state = HardState(_FIRST_TERM, NO_MEMBER, index)
    storage.write(WriteBatch(hard_state=state, snapshot=snapshot, level=table.level))
    return RestoredState(state, snapshot, index, _FIRST_TERM)


def _first_snapshot(table: Table) -> bytes:
    """Return a snapshot of the table and an empty store, whose session ids begin at the clock.

    A client of an earlier cluster at the same address must not renew or use a new client's session.
    """
    store = KvStore()
    store.level = table.level
    store.sessions = Sessions(SessionId(time.time_ns() // _SESSION_ID_NS))
    return b"".join((snapshot_head(table.snapshot()), *store.freeze()))


def check_same(cluster_id: str, known: int, wanted_id: str, wanted: int) -> None:
    """Raise PartiError if a repeated bootstrap names another cluster id or partition count.

    `known` is the existing count; it is 0 for a member that has just joined.
    """
    if wanted_id != cluster_id:
        refuse(Reason.CONFLICT, f"this member belongs to cluster {cluster_id} already")
    if known not in (0, wanted):
        text = f"cluster {cluster_id} exists and has {known} partitions for good, not {wanted}"
        refuse(Reason.CONFLICT, text)


def joined(stored: StoredState) -> RestoredState:
    """Return the empty state of a joining member. Raises PartiError if the disk is not empty.

    An interrupted bootstrap leaves a single-member table, which must not be mistaken for the state
    of the cluster being joined.
    """
    if stored.snapshot is not None or stored.hard_state != HardState():
        text = "a bootstrap was interrupted here; empty the data directory to join another cluster"
        refuse(Reason.CONFLICT, text)
    return RestoredState()


def member_settings(config: SidecarConfig, advertised: str) -> MemberSettings:
    """Convert the sidecar's configuration to the settings of the member state machine."""
    behind_bytes = max(config.snapshot_every_bytes, _BEHIND_BYTES_MIN)
    return MemberSettings(
        profile=Profile(
            config.member_name,
            advertised,
            config.zone,
            config.capacity,
            router_only=config.role is not Role.WORKER,
            version=VERSION,
        ),
        router=config.router_limits,
        replica=ReplicaLimits(
            election_ticks=config.election_ticks,
            heartbeat_ticks=config.heartbeat_ticks,
            snapshot_every_entries=config.snapshot_every_entries,
            snapshot_every_bytes=config.snapshot_every_bytes,
            keep_bytes=min(_REPLICA.keep_bytes, behind_bytes),
            lagging_bytes=min(_REPLICA.lagging_bytes, behind_bytes),
        ),
        available_for_ms=config.available_for_ms if config.mode is Mode.AVAILABLE else 0,
        removal_grace_ms=config.removal_grace_ms,
        store_bytes_max=config.kv_bytes_max,
        level_after_ms=config.level_after_ms,
        oldest_level=OLDEST_LEVEL,
    )
