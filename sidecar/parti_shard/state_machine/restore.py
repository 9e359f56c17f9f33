"""Build the first state of a new cluster from another cluster's snapshot.

The old cluster may have run on after the snapshot, and other clusters may have been restored from
it, so no saved counter bounds the epochs and tokens that users' databases have seen. The wall clock
does: no counter grows by a million per second, so none overtakes the Unix time in microseconds. The
new cluster's counters start at that time. It stays below 2^53 until the year 2255, so it is exact
in a signed 64-bit column, and in the doubles of JavaScript and Lua.
"""

from io import BytesIO

from msgspec.structs import replace

from parti_kv.snapshot import encode_state, read_state
from parti_kv.values import Revision, SessionId
from parti_shard.state_machine.cluster_machine import snapshot_head, split_snapshot
from parti_shard.state_machine.policy import Policy
from parti_shard.state_machine.table import Table
from parti_shard.state_machine.table_codec import decode_state


def restore_into(table: Table, saved: memoryview, now_unix_us: int) -> bytes:
    """Complete the initial `table` from the snapshot `saved`; return the cluster's first snapshot.

    Keys with their revisions, the splits and the policy are kept. Members, pins, sessions and locks
    are not. The level is the higher of the saved one and that of `table`. Raises
    MalformedFrameError and MalformedKvError.
    """
    table_data, store_data = split_snapshot(saved)
    old = decode_state(table_data)
    store = read_state(store_data, old.level)
    assert table.partitions == old.partitions, (table.partitions, old.partitions)
    assert now_unix_us > max(store.revision, *old.epoch), "the caller checks the clock"
    table.level = store.level = max(table.level, old.level)
    table.splits = old.splits
    table.policy = _merged_policy(old.policy, table.policy)
    table.skip_epochs(now_unix_us)
    store.revision = Revision(now_unix_us)
    # Start session ids at the clock, so that no client from before the restore holds the id of a
    # new session.
    store.last_session = SessionId(now_unix_us)
    store.sessions, store.locks = [], {}
    del store_data  # free the encoded copy, which is as large as the store
    snapshot = BytesIO()  # A BytesIO grows in place, so the finished snapshot needs no extra copy.
    snapshot.write(snapshot_head(table.snapshot()))
    snapshot.writelines(encode_state(store))
    return snapshot.getvalue()


def _merged_policy(saved: Policy, given: Policy) -> Policy:
    """Return the saved policy, with the non-default settings and a longer move deadline given."""
    voters_max = saved.voters_max if given.voters_max == Policy().voters_max else given.voters_max
    deadline_ms = max(saved.move_deadline_ms, given.move_deadline_ms)
    return replace(
        saved, voters_max=voters_max, move_deadline_ms=deadline_ms, **given.newer_values()
    )
