"""How a member begins: from its disk, as the founder of a cluster, or empty after a join."""

from __future__ import annotations

from parti_common.version import VERSION
from parti_raft.replica.values import ReplicaLimits, RestoredState
from parti_raft.types import ConfState, HardState, LogIndex, Snapshot, Term
from parti_shard.errors import Reason, refuse
from parti_shard.ids import NO_MEMBER
from parti_shard.leases.own_session import Profile
from parti_shard.member.settings import MemberSettings
from parti_shard.state_machine.commands import NewMember
from parti_shard.state_machine.table import Table
from parti_sidecar.config.settings import Mode, Role, SidecarConfig
from parti_sidecar.storage.base import Storage, StoredState, WriteBatch

_FIRST_TERM = Term(1)
_REPLICA = ReplicaLimits()
# Who keeps a short log between two snapshots keeps as short a one behind them, but not less.
_BEHIND_BYTES_MIN = 1 << 20


def resumed(storage: Storage, stored: StoredState) -> RestoredState:
    """What the disk holds of a member that belongs to a cluster."""
    return RestoredState(
        stored.hard_state,
        storage.read_snapshot(),
        stored.floor.index,
        stored.floor.term,
        stored.entries,
    )


def founded(
    storage: Storage, stored: StoredState, table: Table, founder: NewMember
) -> RestoredState:
    """Write the first state of a new cluster: its table as a snapshot, one voter.

    The identity is written after it: a crash between the two leaves a member of no cluster, whose
    next start gives the directory up. A founding on top of it takes a newer index.
    """
    leftover = stored.snapshot
    index = LogIndex(leftover.index + 1 if leftover is not None else 1)
    conf = ConfState(voters=(founder.member,))
    snapshot = Snapshot(index, _FIRST_TERM, conf, table.snapshot())
    state = HardState(_FIRST_TERM, NO_MEMBER, index)
    storage.write(WriteBatch(hard_state=state, snapshot=snapshot))
    return RestoredState(state, snapshot, index, _FIRST_TERM)


def check_same(cluster_id: str, known: int, said_id: str, said: int) -> None:
    """Refuse to found another cluster than the one there is, which has `known` partitions.

    A member that has just joined knows of none yet (0).
    """
    if said_id != cluster_id:
        refuse(Reason.CONFLICT, f"this member belongs to cluster {cluster_id} already")
    if known not in (0, said):
        text = f"cluster {cluster_id} exists and has {known} partitions for good, not {said}"
        refuse(Reason.CONFLICT, text)


def joined(stored: StoredState) -> RestoredState:
    """Nothing: what a member has comes from the cluster that takes it in.

    A founding that a crash cut short left a table in which this member alone is the cluster. Under
    the identity of another cluster it would be taken for that cluster's.
    """
    if stored.snapshot is not None or stored.hard_state != HardState():
        text = "the founding of a cluster was begun here; empty the data directory to join another"
        refuse(Reason.CONFLICT, text)
    return RestoredState()


def member_settings(config: SidecarConfig, advertised: str) -> MemberSettings:
    """The settings as the pure member takes them."""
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
    )
