"""Recovery from a lost quorum, in which one member becomes the only voter.

An order names the cluster and its next incarnation. A running member writes it to a file in the
data directory and exits. The next start, or a start with `--force-new-quorum`, executes it before
anything else: it stores the new incarnation, which cuts off the old members, writes the
single-voter state, and removes the file. After a crash in between, the next start completes it.
"""

import json
import logging
import time
from pathlib import Path

import msgspec
from msgspec.structs import asdict, replace

from parti_common.logs import event
from parti_raft.types import NO_MEMBER
from parti_shard.errors import Reason, refuse
from parti_shard.member.member import Member
from parti_shard.state_machine.cluster_machine import level_of_snapshot
from parti_shard.state_machine.forced_quorum import CannotSurviveError, survivor
from parti_sidecar.membership.initial_state import resumed
from parti_sidecar.storage.base import Identity, Storage, StorageError, StoredState, WriteBatch
from parti_sidecar.storage.files import os_errors, sync_dir, write_synced

ORDER_NAME = "force-new-quorum.json"
LOST_AFTER_MS = 30_000

_log = logging.getLogger(__name__)


class NewQuorumOrderedError(Exception):
    """The process must exit, to restart as the only voter of its cluster."""

    def __init__(self) -> None:
        super().__init__("exiting to restart as the only voter: start it again")


class OrderRefusedError(StorageError):
    """This member cannot become the only voter of that cluster."""

    def __init__(self, why: str) -> None:
        super().__init__(f"force-new-quorum: {why}")


class Order(msgspec.Struct, frozen=True):
    """An order to become the only voter of this cluster, under this new incarnation."""

    cluster_id: str
    incarnation: int


def write_order(data_dir: Path, order: Order) -> None:
    """Write the file that orders a forced quorum, atomically and durably."""
    path = data_dir / ORDER_NAME
    draft = path.with_suffix(".tmp")
    with os_errors("writing the order"):
        write_synced(draft, json.dumps(asdict(order)).encode())
        draft.replace(path)
        sync_dir(data_dir)


def read_order(data_dir: Path) -> Order | None:
    """Return the pending order to force a new quorum, or None."""
    try:
        text = (data_dir / ORDER_NAME).read_text(encoding="utf-8")
    except FileNotFoundError:
        return None
    return Order(**json.loads(text))


def remove_order(data_dir: Path) -> None:
    """Durably delete the file that orders a forced quorum."""
    with os_errors("removing the order"):
        (data_dir / ORDER_NAME).unlink(missing_ok=True)
        sync_dir(data_dir)


def next_order(identity: Identity, cluster_id: str) -> Order:
    """Return the order that makes this member the only voter at its next start. Raises
    OrderRefusedError.
    """
    if not identity.cluster_id:
        raise OrderRefusedError("the data directory holds no cluster state")
    if identity.cluster_id != cluster_id:
        raise OrderRefusedError(f"this is a member of {identity.cluster_id}, not of {cluster_id}")
    if identity.removed:
        raise OrderRefusedError("this member was removed from its cluster")
    return Order(cluster_id, identity.incarnation + 1)


def execute_order(storage: Storage, stored: StoredState, order: Order) -> None:
    """Rewrite the stored state as the only voter; reopen the storage afterwards.

    Raises OrderRefusedError.
    """
    identity = stored.identity
    if identity.cluster_id != order.cluster_id or identity.removed:
        raise OrderRefusedError(f"the order is for another member, of {order.cluster_id}")
    if identity.incarnation > order.incarnation:
        return  # the order to force a quorum is outdated, so ignore it
    now_unix_us = time.time_ns() // 1000
    try:
        hard_state, snapshot = survivor(identity.member_id, resumed(storage, stored), now_unix_us)
    except CannotSurviveError as error:
        raise OrderRefusedError(str(error)) from error
    storage.set_identity(replace(identity, incarnation=order.incarnation))
    level = level_of_snapshot(snapshot.data)
    storage.write(WriteBatch(hard_state=hard_state, snapshot=snapshot, level=level))
    event(
        _log,
        "forced a new quorum: continuing as the only voter",
        level=logging.WARNING,
        cluster=order.cluster_id,
        incarnation=order.incarnation,
        term=hard_state.term,
        committed=stored.hard_state.commit,
        kept=snapshot.index - 1,
    )


def demanded_order(identity: Identity, cluster_id: str, incarnation: int) -> Order:
    """Validate a ForceNewQuorum request and return its order. Raises PartiError."""
    if identity.cluster_id != cluster_id:
        text = f"this is a member of {identity.cluster_id}, not of {cluster_id!r}"
        refuse(Reason.WRONG_CLUSTER, text)
    if identity.incarnation != incarnation:
        text = f"this is incarnation {identity.incarnation} of the cluster, not {incarnation}"
        refuse(Reason.CONFLICT, text)
    return Order(cluster_id, incarnation + 1)


def quorum_seen(member: Member, now_ms: int) -> bool:
    """Return whether the cluster appears to have a leader.

    A learner never campaigns and so remembers a dead leader; for it, only the lease counts.
    """
    votes = member.me in member.replica.conf_state.voters
    led = votes and member.replica.leader != NO_MEMBER
    return led or member.lease_remaining_ms(now_ms) > 0


def quorum_lost(member: Member, began_at_ms: int, now_ms: int) -> bool:
    """Return whether there has been no leader for much longer than an election takes."""
    since_ms = max(member.session.holder.live_until_ms, began_at_ms)
    return not quorum_seen(member, now_ms) and now_ms - since_ms >= LOST_AFTER_MS
