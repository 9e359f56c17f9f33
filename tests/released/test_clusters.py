"""Data that released clusters stored replays today to the same state as in its release."""

import hashlib
from pathlib import Path

import pytest

from parti_kv import commands as kv_commands
from parti_kv.codec import decode_command, is_kv
from parti_kv.store import KvStore
from parti_raft.replica.entry_batch import unpack_commands
from parti_raft.replica.replica import Replica
from parti_raft.replica.values import ReplicaLimits
from parti_raft.types import EntryType, MemberId
from parti_shard.levels import NEWEST_LEVEL
from parti_shard.state_machine import commands
from parti_shard.state_machine.cluster_machine import ClusterMachine
from parti_shard.state_machine.command_codec import decode_batch
from parti_shard.state_machine.table import Table
from parti_sidecar.membership.initial_state import resumed
from parti_sidecar.storage.base import StoredState
from parti_sidecar.storage.sqlite import SqliteStorage
from tests.released.archives import STORED, unpack
from tests.released.record_clusters import record

CLUSTERS = sorted(STORED.glob("clusters-*.tar.xz"))
# The commands that simulated clusters issue. They never configure the store or close its sessions.
KINDS = {
    *(commands.OpenSession, commands.CloseSession, commands.ExpireSession, commands.Require),
    *(commands.Grant, commands.Revoke, commands.Release, commands.Pin, commands.SetPolicy),
    *(commands.SetIntent, commands.DescribeMember),
    *(kv_commands.OpenSession, kv_commands.ExpireSession, kv_commands.Writes),
}


@pytest.mark.slow_cases
@pytest.mark.parametrize("archive", CLUSTERS, ids=lambda path: path.name)
def test_stored_clusters_lead_to_the_same_state(archive: Path, tmp_path: Path) -> None:
    unpack(archive, tmp_path)
    assert kinds_replayed(tmp_path) >= KINDS, "the clusters did too little"


@pytest.mark.slow
def test_clusters_of_today_can_be_kept_for_later(tmp_path: Path) -> None:
    record(tmp_path, clusters=2)
    assert kinds_replayed(tmp_path)


def kinds_replayed(clusters: Path) -> set[type]:
    """Replay each cluster and compare its digest. Return the types of the applied commands."""
    kinds: set[type] = set()
    for cluster in sorted(clusters.iterdir()):
        state, stored = restarted(cluster / "data")
        assert hashlib.sha256(state).hexdigest() == (cluster / "digest").read_text(), cluster.name
        kinds |= kinds_in(stored)
    return kinds


def restarted(data: Path) -> tuple[bytes, StoredState]:
    """Start a member on a data directory and return its state after applying the committed log."""
    storage = SqliteStorage(data, MemberId(1))
    try:
        stored = storage.load()
        machine = ClusterMachine(Table.empty(), KvStore(), 0)
        member = stored.identity.member_id
        replica = Replica(member, machine, ReplicaLimits(), resumed(storage, stored), max)
        replica.poll()
    finally:
        storage.close()
    assert replica.applied_index == stored.hard_state.commit
    return machine.snapshot(), stored


def kinds_in(stored: StoredState) -> set[type]:
    """Which commands a log holds."""
    found: set[type] = set()
    for entry in stored.entries:
        for command in unpack_commands(entry.data) if entry.type is EntryType.NORMAL else ():
            if is_kv(command):
                found.add(type(decode_command(command, NEWEST_LEVEL)))
            else:
                found.update(type(each) for each in decode_batch(command)[1])
    return found
