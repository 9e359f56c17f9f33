"""The data of the replicated table, and its invariants."""

from enum import IntEnum
from typing import Final

from parti_shard.ids import (
    NO_EPOCH,
    NO_MEMBER,
    NO_SESSION,
    Epoch,
    LogIndex,
    MemberId,
    PartitionId,
    SessionId,
)
from parti_shard.keys import partition_of
from parti_shard.levels import FIRST_LEVEL
from parti_shard.limits import PARTITIONS_MAX
from parti_shard.state_machine.commands import Cause, MemberRecord
from parti_shard.state_machine.history import CHANGES_KEPT, PartitionChange
from parti_shard.state_machine.policy import Policy
from parti_shard.state_machine.splits import Splits


class Phase(IntEnum):
    """A partition's ownership phase."""

    FREE = 0
    OWNED = 1
    REVOKING = 2


# `Phase.OWNED` as a global, which is faster to read for every message than a class attribute.
OWNED: Final = Phase.OWNED
REVOKING: Final = Phase.REVOKING


class TableState:
    """Parallel lists indexed by partition, and the members; all of it replicated."""

    __slots__ = (
        "announced",
        "applied_index",
        "cluster_id",
        "config_index",
        "epoch",
        "former",
        "history",
        "lease_ttl_ms",
        "level",
        "members",
        "next_session",
        "owner",
        "owner_names",
        "partitions",
        "phase",
        "pins",
        "policy",
        "session",
        "sessions",
        "splits",
        "target",
        "waiting_pins",
    )

    def __init__(self, cluster_id: str, partitions: int, policy: Policy, lease_ttl_ms: int) -> None:
        assert 0 <= partitions <= PARTITIONS_MAX, f"{partitions} partitions"
        self.cluster_id = cluster_id
        self.partitions = partitions
        self.splits = Splits(partitions)
        self.policy = policy
        self.lease_ttl_ms = lease_ttl_ms
        self.level = FIRST_LEVEL  # the formats in use
        self.applied_index = LogIndex(0)
        # Index of the last change of members, voters, intents, overrides, pins or policy. Never 0,
        # which in requests means that nothing is required.
        self.config_index = LogIndex(1)
        self.owner: list[MemberId] = [NO_MEMBER] * partitions
        self.session: list[SessionId] = [NO_SESSION] * partitions
        self.epoch: list[Epoch] = [NO_EPOCH] * partitions
        self.phase: list[Phase] = [Phase.FREE] * partitions
        self.target: list[MemberId] = [NO_MEMBER] * partitions
        # The cause of each announced move, whose partition is OWNED and has a target.
        self.announced: dict[PartitionId, Cause] = {}
        self.history: list[tuple[PartitionChange, ...]] = [()] * partitions
        self.pins: dict[PartitionId, MemberId] = {}
        # The pins to names that no member has now. A member with a new disk returns with a new id.
        self.waiting_pins: dict[PartitionId, str] = {}
        self.owner_names: set[str] = (
            set()
        )  # of members that have owned a partition, so had a worker
        # The member that each partition is to return to, after a stop or a failure took it away.
        self.former: dict[PartitionId, MemberId] = {}
        self.members: dict[MemberId, MemberRecord] = {}
        self.sessions: dict[SessionId, MemberId] = {}  # the member of each open session
        self.next_session = SessionId(1)

    def partition_of(self, key: bytes, epoch: int = NO_EPOCH) -> PartitionId:
        """Return the partition that holds a key now, or that held it under `epoch`."""
        partition = self.splits.holder(partition_of(key, self.partitions))
        if epoch and partition in self.splits.born:
            for ancestor in self.splits.ancestors(partition):
                if epoch < ancestor.epoch:
                    partition = ancestor.partition
        return partition

    def count_free(self) -> int:
        """Count the partitions without an owner, except those that a split has yet to create."""
        return self.phase.count(Phase.FREE) - len(self.splits.unborn)

    def last_cause(self, partition: PartitionId) -> Cause:
        """Return why a partition that has had an owner last changed."""
        return self.history[partition][-1].cause

    def last_owner(self, partition: PartitionId) -> MemberId:
        """Return the owner, or the last owner of a FREE partition; 0 if it never had one."""
        history = self.history[partition]
        return history[-1].member if history else NO_MEMBER

    def pinned_name(self, partition: PartitionId) -> str:
        """Return the name that a partition is pinned to, or ""."""
        if partition in self.pins:
            return self.members[self.pins[partition]].name
        return self.waiting_pins.get(partition, "")

    def check_invariants(self) -> None:
        assert self.config_index <= max(self.applied_index, 1), self.config_index
        columns = (self.owner, self.session, self.epoch, self.phase, self.target, self.history)
        assert all(len(column) == self.partitions for column in columns), "columns differ in length"
        open_sessions = {r.session: m for m, r in self.members.items() if r.session}
        assert open_sessions == self.sessions, (open_sessions, self.sessions)
        for member, record in self.members.items():
            assert record.session in (NO_SESSION, record.last_session), (member, record)
            assert record.last_session < self.next_session, (member, record)
        for partition in map(PartitionId, range(self.partitions)):
            self._check_partition(partition)
        assert all(member in self.members for member in self.pins.values()), self.pins
        assert self.pins.keys().isdisjoint(self.waiting_pins), (self.pins, self.waiting_pins)
        for partition, former in self.former.items():
            assert former in self.members, (partition, former)
            assert former != self.owner[partition], (partition, former)
        splits = self.splits
        assert splits.counts[-1] == self.partitions, splits.counts
        assert all(self.phase[child] == Phase.FREE for child in splits.unborn), "owned, yet unborn"
        assert all(self.epoch[child] >= first for child, first in splits.born.items())

    def history_lines(self, partition: PartitionId) -> list[str]:
        """Return the last changes of a partition as lines, oldest first."""
        return [
            f"index {c.at_index}: {c.change.label} member {c.member:#x} epoch {c.epoch}"
            f" ({c.cause.label})"
            for c in self.history[partition]
        ]

    def _check_partition(self, partition: PartitionId) -> None:
        def context() -> tuple[PartitionId, list[str]]:
            return partition, self.history_lines(partition)

        phase, owner = self.phase[partition], self.owner[partition]
        session, target = self.session[partition], self.target[partition]
        if phase == Phase.FREE:
            assert owner == NO_MEMBER, context()
            assert session == NO_SESSION, context()
        else:
            assert owner != NO_MEMBER, context()
            assert self.sessions.get(session) == owner, context()
            assert self.epoch[partition] > NO_EPOCH, context()
        assert target == NO_MEMBER or (phase != Phase.FREE and target in self.members), context()
        announced = phase == Phase.OWNED and target != NO_MEMBER
        assert announced == (partition in self.announced), context()
        assert len(self.history[partition]) <= CHANGES_KEPT, context()
