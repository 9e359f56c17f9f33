"""Rebuild a cluster from one surviving member after the quorum is permanently lost.

The survivor applies its whole log, including the uncommitted tail, since it is unknown whether the
lost majority committed that. The result is the first state of a cluster with the survivor as its
only voter. The other members leave the Raft configuration but stay in the table, so that their
sessions expire by lease like those of any dead member (G1); the leader then removes them. The lost
majority may have granted epochs that the survivor never saw, so all epochs jump far ahead (G2). So
do the store's revisions, which are also the tokens of locks, and the ids of client sessions.

The caller must keep members of the old quorum out of the new one (`Identity.incarnation`, checked
in every handshake).
"""

from parti_kv.store import KvStore
from parti_raft.replica.replica import Replica
from parti_raft.replica.values import ReplicaLimits, RestoredState
from parti_raft.types import NO_MEMBER, ConfState, HardState, LogIndex, Snapshot, Term
from parti_shard.ids import MemberId
from parti_shard.state_machine.cluster_machine import ClusterMachine
from parti_shard.state_machine.table import Table

# A forced quorum advances all epochs by this number, which is more than the lost majority can have
# granted for one partition.
EPOCHS_SKIPPED = 1 << 32
# The smallest advance of the epochs: about one second of the microsecond clock.
_SKIPPED_MIN = 1 << 20


class CannotSurviveError(Exception):
    """This member cannot be the survivor of a forced quorum."""


def replayed_table(me: MemberId, restored: RestoredState) -> Table:
    """Return the table as it is after all committed entries of the stored state."""
    table = Table.empty()
    _replay(me, ClusterMachine(table, KvStore(), origin=0), restored)
    return table


def _replay(me: MemberId, machine: ClusterMachine, restored: RestoredState) -> LogIndex:
    """Apply the committed entries to `machine`, and return the last applied index."""
    replica = Replica(
        me, machine, ReplicaLimits(), restored, random_timeout=lambda _low, high: high
    )
    replica.poll()
    return replica.applied_index


def survivor(
    me: MemberId, restored: RestoredState, now_unix_us: int = 0
) -> tuple[HardState, Snapshot]:
    """Return the initial state of a cluster whose only voter is `me`. Raises CannotSurviveError."""
    last_index, last_term = restored.floor_index, restored.floor_term
    if restored.entries:
        last_index, last_term = restored.entries[-1].index, restored.entries[-1].term
    table = Table.empty()
    store = KvStore()
    machine = ClusterMachine(table, store, origin=0)
    decided = HardState(restored.hard_state.term, restored.hard_state.vote, last_index)
    applied = _replay(
        me,
        machine,
        RestoredState(
            decided,
            restored.snapshot,
            restored.floor_index,
            restored.floor_term,
            restored.entries,
        ),
    )
    assert applied == last_index, f"{applied} of {last_index} applied"
    if me not in table.members:
        raise CannotSurviveError("this member is not in its cluster: it was removed, or is new")
    index = LogIndex(last_index + 1)
    term = Term(max(restored.hard_state.term, last_term) + 1)
    table.configured(index)
    table.skip_epochs(_epochs_to_skip(max(table.epoch), now_unix_us))
    store.skip(_epochs_to_skip(max(store.revision, store.sessions.last_id), now_unix_us))
    snapshot = Snapshot(index, term, ConfState(voters=(me,)), machine.snapshot())
    return HardState(term, NO_MEMBER, index), snapshot


def _epochs_to_skip(highest: int, now_unix_us: int) -> int:
    """Return `EPOCHS_SKIPPED`, or less if a recently restored cluster would overtake the clock.

    No epoch may exceed the Unix time in microseconds, because a restore starts its epochs there.
    """
    below_clock = now_unix_us - highest
    return below_clock if _SKIPPED_MIN <= below_clock < EPOCHS_SKIPPED else EPOCHS_SKIPPED
