"""A learner for simulations of many members, which runs only Raft and its session.

A thousand whole members would apply every grant a thousand times and hold gigabytes of tables. A
`LightMember` sends the leader the same messages as a whole one, but reads the table of a whole
follower instead of applying entries, and releases a moving partition without router or worker.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence

from parti_raft.codec import decode_message, encode_message
from parti_raft.confchange import ConfChange
from parti_raft.replica.replica import Replica
from parti_raft.replica.values import PersistJob, ReplicaLimits, RestoredState
from parti_raft.types import ConfState, HardState, LogIndex, Snapshot, Term
from parti_shard.ids import NO_MEMBER, Epoch, MemberId, PartitionId
from parti_shard.leases.own_session import OwnSession, Profile
from parti_shard.member.effects import Effects
from parti_shard.protocol.member_frames import RenewAck, RenewRefused, decode_frame, encode_frame
from parti_shard.state_machine.table import Phase, Table


class Rows:
    """A whole follower's table, and the epochs that it asks each owner to release."""

    def __init__(self, table: Table) -> None:
        self.table = table
        self.moving: dict[MemberId, list[tuple[PartitionId, Epoch]]] = defaultdict(list)

    def changed(self, partitions: Iterable[PartitionId]) -> None:
        table = self.table
        for partition in partitions:
            if table.target[partition] or table.phase[partition] == Phase.REVOKING:
                self.moving[table.owner[partition]].append((partition, table.epoch[partition]))


class NoMachine:
    """A state machine without state, for a log that is too short for snapshots."""

    def apply(self, index: LogIndex, commands: Sequence[bytes]) -> Sequence[object]:
        return ()

    def configured(self, index: LogIndex, change: ConfChange, conf: ConfState) -> None:
        raise AssertionError(f"the membership never changes here: {change}")

    def freeze(self) -> Iterator[bytes]:
        return iter(())

    def restore(self, index: LogIndex, data: bytes) -> None:
        assert not data, "no member lags here"


class LightMember:
    """A learner with the methods of `Member` that a driver calls."""

    def __init__(self, me: MemberId, voters: tuple[MemberId, ...], rows: Rows) -> None:
        self.me = me
        self.worker_ready = False
        self.session = OwnSession(me, Profile(f"m{me}", f"host-{me}"), 1_000 * me)
        first, term = LogIndex(1), Term(1)
        snapshot = Snapshot(first, term, ConfState(voters=voters, learners=(me,)))
        restored = RestoredState(HardState(term, commit=first), snapshot, first, term)
        self._replica = Replica(me, NoMachine(), ReplicaLimits(), restored, max)
        self._rows = rows
        self._followed_index = 0

    def tick(self, now_ms: int) -> None:
        """Do nothing: `poll` checks the session's timers, and the leader never fails here."""

    def persisted(self, job: PersistJob) -> None:
        self._replica.persisted(job)

    def receive(
        self, sender: MemberId, raft: Sequence[bytes], session: Sequence[bytes], now_ms: int
    ) -> None:
        self._replica.receive([decode_message(data) for data in raft])
        for frame in map(decode_frame, session):
            if isinstance(frame, RenewAck | RenewRefused):
                self.session.answered(frame, now_ms)

    def poll(self, now_ms: int) -> Effects:
        replica, table = self._replica, self._rows.table
        output = replica.poll()
        effects = Effects(jobs=output.jobs)
        for message in output.messages:
            effects.frame(message.to).raft.append(encode_message(message))
        if self._followed_index != table.applied_index <= replica.applied_index:
            self._followed_index = table.applied_index
            self.session.follow(table)
            if moving := self._rows.moving.pop(self.me, None):
                self.session.released(moving)
        if replica.leader != NO_MEMBER:
            frame = self.session.next_frame(
                now_ms, 0, table, worker_ready=self.worker_ready, load={}
            )
            if frame is not None:
                effects.frame(replica.leader).session.append(encode_frame(frame, table.level))
        return effects
