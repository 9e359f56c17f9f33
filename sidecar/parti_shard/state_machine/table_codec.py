"""Encode and decode the whole table for snapshots, by column for speed.

Equal tables give equal bytes (members and pins are sorted), so a digest can compare members. A
decoded table is checked as a whole; a damaged snapshot is rejected, never repaired.
"""

from collections.abc import Iterable
from itertools import pairwise
from struct import Struct

from parti_shard.errors import Failure, MalformedFrameError, PartiError, Reason
from parti_shard.ids import Epoch, LogIndex, MemberId, PartitionId, SessionId
from parti_shard.levels import (
    ANNOUNCED_MOVES_LEVEL,
    FIRST_LEVEL,
    FORMER_OWNERS_LEVEL,
    NAMES_LEVEL,
    NODES_LEVEL,
)
from parti_shard.limits import LEASE_TTL_MS_MAX, LEASE_TTL_MS_MIN, PARTITIONS_MAX
from parti_shard.packing import Reader, pack_text, read_enum, read_flag
from parti_shard.state_machine.command_codec import encode_policy, read_policy
from parti_shard.state_machine.commands import Cause, Intent, MemberRecord
from parti_shard.state_machine.history import CHANGES_KEPT, Change, PartitionChange
from parti_shard.state_machine.splits import Splits, split_problem
from parti_shard.state_machine.table_state import Phase, TableState

_FORMAT_OF_LEVEL_1 = 2  # The format byte of a table at level 1; each later level adds one.

# format, applied index, config index, next session, partitions, members, lease TTL
_HEADER = Struct("<BQQQIII")
# id, session, last, nonce, joined, announced and overridden capacity, router only, intent
_MEMBER = Struct("<QQQQQIIBB")
_PAIR = Struct("<IQ")  # partition, member
_COLUMNS = "QQQBQ"  # owner, session, epoch, phase, target
_CHANGE_COLUMNS = "QQBQQB"  # index, at_unix_ms, change, member, epoch, cause


class RollbackError(PartiError):
    """A snapshot is older than the table, or belongs to another cluster."""

    def __init__(self, message: str) -> None:
        super().__init__(Failure(Reason.INTERNAL, message=message))


def encode_state(state: TableState) -> bytes:
    """Return the bytes of a table."""
    parts = [
        _HEADER.pack(
            _FORMAT_OF_LEVEL_1 - FIRST_LEVEL + state.level,
            state.applied_index,
            state.config_index,
            state.next_session,
            state.partitions,
            len(state.members),
            state.lease_ttl_ms,
        ),
        pack_text(state.cluster_id),
        encode_policy(state.policy, state.level),
    ]
    parts.extend(_encode_member(m, each, state.level) for m, each in sorted(state.members.items()))
    parts.append(_encode_by_partition(state.pins))
    columns: tuple[Iterable[int], ...] = (
        state.owner,
        state.session,
        state.epoch,
        state.phase,
        state.target,
    )
    parts.extend(_pack(code, column) for code, column in zip(_COLUMNS, columns, strict=True))
    parts.append(_pack("B", map(len, state.history)))
    changes: list[tuple[int, ...]] = [c for history in state.history for c in history]
    parts.append(Struct("<I").pack(len(changes)))
    if changes:
        fields = zip(*changes, strict=True)
        parts.extend(_pack(c, column) for c, column in zip(_CHANGE_COLUMNS, fields, strict=True))
    if state.level >= 2:
        parts.append(_encode_splits(state.splits))
    if state.level >= ANNOUNCED_MOVES_LEVEL:
        parts.append(_pack("B", (cause for _, cause in sorted(state.announced.items()))))
    if state.level >= FORMER_OWNERS_LEVEL:
        parts.append(_encode_by_partition(state.former))
    if state.level >= NAMES_LEVEL:
        parts.append(_encode_names(state))
    return b"".join(parts)


def decode_state(data: bytes) -> TableState:
    """Decode a table and check its invariants. Raises MalformedFrameError."""
    reader = Reader(data)
    format_, applied, config, next_session, partitions, members, lease_ttl_ms = reader.fields(
        _HEADER
    )
    reader.written_at(_level_of(format_))
    if partitions > PARTITIONS_MAX:
        raise MalformedFrameError(f"{partitions} partitions, the limit is {PARTITIONS_MAX}")
    if not LEASE_TTL_MS_MIN <= lease_ttl_ms <= LEASE_TTL_MS_MAX:
        raise MalformedFrameError(f"the table has an invalid lease duration of {lease_ttl_ms} ms")
    state = TableState(reader.text(), partitions, read_policy(reader), lease_ttl_ms)
    state.applied_index, state.config_index = LogIndex(applied), LogIndex(config)
    state.next_session = SessionId(next_session)
    state.level = reader.level
    for _ in range(members):
        member, record = _read_member(reader)
        state.members[member] = record
        if record.session:
            state.sessions[record.session] = member
    state.pins = _read_by_partition(reader, partitions, "pin")
    _read_columns(reader, state)
    if reader.level >= 2:
        state.splits = _read_splits(reader, partitions)
    if reader.level >= ANNOUNCED_MOVES_LEVEL:
        _read_announced(reader, state)
    if reader.level >= FORMER_OWNERS_LEVEL:
        state.former = _read_by_partition(reader, partitions, "former owner")
    if reader.level >= NAMES_LEVEL:
        _read_names(reader, state)
    reader.end()
    _check_decoded(state, members)
    return state


def level_of_state(data: bytes) -> int:
    """Return the level of an encoded table from its first byte."""
    return max(FIRST_LEVEL, _level_of(data[0])) if data else FIRST_LEVEL


def _level_of(format_: int) -> int:
    return format_ - _FORMAT_OF_LEVEL_1 + FIRST_LEVEL


def refuse_rollback(mine: TableState, other: TableState) -> None:
    """Raise RollbackError if restoring `other` would undo anything that `mine` has applied."""
    if not mine.cluster_id:
        return
    if mine.cluster_id != other.cluster_id:
        raise RollbackError(f"a snapshot of cluster {other.cluster_id}, this is {mine.cluster_id}")
    if mine.splits.counts[0] != other.splits.counts[0]:
        raise RollbackError(
            f"a snapshot of another cluster with the id {other.cluster_id}: it was founded with "
            f"{other.splits.counts[0]} partitions, this one with {mine.splits.counts[0]}"
        )
    if other.applied_index < mine.applied_index:
        raise RollbackError(f"a snapshot of index {other.applied_index}, behind the table")
    if other.splits.counts[: len(mine.splits.counts)] != mine.splits.counts:
        raise RollbackError(f"a snapshot that lacks the split to {mine.partitions} partitions")
    if any(theirs < own for own, theirs in zip(mine.epoch, other.epoch, strict=False)):
        raise RollbackError("the snapshot is older than the table: a partition's epoch falls")


def _pack(code: str, values: Iterable[int]) -> bytes:
    column = tuple(values)
    return Struct(f"<{len(column)}{code}").pack(*column)


def _encode_member(member: MemberId, record: MemberRecord, level: int) -> bytes:
    fields = _MEMBER.pack(
        member,
        record.session,
        record.last_session,
        record.nonce,
        record.joined_index,
        record.said_capacity,
        record.set_capacity,
        record.router_only,
        record.intent,
    )
    texts = (record.name, record.address, record.said_zone, record.set_zone, record.version)
    node = pack_text(record.node) if level >= NODES_LEVEL else b""
    return fields + b"".join(map(pack_text, texts)) + node


def _read_member(reader: Reader) -> tuple[MemberId, MemberRecord]:
    member, session, last, nonce, joined, said_capacity, set_capacity, router_only, intent = (
        reader.fields(_MEMBER)
    )
    record = MemberRecord(
        name=reader.text(),
        address=reader.text(),
        said_zone=reader.text(),
        set_zone=reader.text(),
        said_capacity=said_capacity,
        set_capacity=set_capacity,
        router_only=read_flag(router_only),
        version=reader.text(),
        session=SessionId(session),
        last_session=SessionId(last),
        nonce=nonce,
        intent=read_enum(Intent, intent),
        joined_index=joined,
        node=reader.text() if reader.level >= NODES_LEVEL else "",
    )
    return MemberId(member), record


def _encode_splits(splits: Splits) -> bytes:
    """Encode the former counts, then per split the epoch at which each parent was divided, or 0."""
    former = splits.counts[:-1]
    parts = [bytes((len(former),)), _pack("I", former)]
    for count in former:
        first_children = map(PartitionId, range(count, 2 * count))
        parts.append(_pack("Q", (splits.born.get(child, 0) for child in first_children)))
    return b"".join(parts)


def _read_splits(reader: Reader, partitions: int) -> Splits:
    counts = [*reader.column("I", reader.byte()), partitions]
    splits = Splits(counts[0])
    for before, after in pairwise(counts):
        if not before or split_problem(before, after) or splits.pending:
            raise MalformedFrameError(f"invalid split from {before} to {after} partitions")
        splits.begin(after)
        for parent, epoch in enumerate(reader.column("Q", before)):
            if epoch:
                splits.divide(PartitionId(parent), Epoch(epoch))
    return splits


def _read_announced(reader: Reader, state: TableState) -> None:
    """Read the cause of each announced move; the columns show which partitions have one."""
    for partition, target in enumerate(state.target):
        if target and state.phase[partition] is Phase.OWNED:
            state.announced[PartitionId(partition)] = read_enum(Cause, reader.byte())


def _encode_by_partition(members: dict[PartitionId, MemberId]) -> bytes:
    pairs = (_PAIR.pack(partition, member) for partition, member in sorted(members.items()))
    return Struct("<I").pack(len(members)) + b"".join(pairs)


def _read_by_partition(reader: Reader, partitions: int, what: str) -> dict[PartitionId, MemberId]:
    members = {}
    for _ in range(reader.int32()):
        partition, member = reader.fields(_PAIR)
        if partition >= partitions:
            raise MalformedFrameError(f"{what} of unknown partition {partition}")
        members[PartitionId(partition)] = MemberId(member)
    return members


def _encode_names(state: TableState) -> bytes:
    waiting = sorted(state.waiting_pins)
    names = (*(state.waiting_pins[each] for each in waiting), *sorted(state.owner_names))
    numbers = _pack("I", (len(waiting), len(state.owner_names), *waiting))
    return numbers + b"".join(map(pack_text, names))


def _read_names(reader: Reader, state: TableState) -> None:
    pins, owners = reader.int32(), reader.int32()
    for partition in reader.column("I", pins):
        if partition >= state.partitions:
            raise MalformedFrameError(f"pin of unknown partition {partition}")
        state.waiting_pins[PartitionId(partition)] = reader.text()
    state.owner_names = {reader.text() for _ in range(owners)}


def _read_columns(reader: Reader, state: TableState) -> None:
    count = state.partitions
    state.owner = [MemberId(value) for value in reader.column("Q", count)]
    state.session = [SessionId(value) for value in reader.column("Q", count)]
    state.epoch = [Epoch(value) for value in reader.column("Q", count)]
    phases = {int(phase): phase for phase in Phase}
    found = reader.column("B", count)
    if not phases.keys() >= set(found):
        raise MalformedFrameError("the table has a partition with an unknown phase")
    state.phase = [phases[value] for value in found]
    state.target = [MemberId(value) for value in reader.column("Q", count)]
    lengths = reader.column("B", count)
    total = reader.int32()
    if total != sum(lengths) or max(lengths, default=0) > CHANGES_KEPT:
        raise MalformedFrameError("the lengths of the table's partition histories are inconsistent")
    columns = [reader.column(code, total) for code in _CHANGE_COLUMNS] if total else []
    changes = [_change(*values) for values in zip(*columns, strict=True)]
    start = 0
    for partition, length in enumerate(lengths):
        state.history[partition] = tuple(changes[start : start + length])
        start += length


def _change(
    index: int, at_unix_ms: int, change: int, member: int, epoch: int, cause: int
) -> PartitionChange:
    return PartitionChange(
        LogIndex(index),
        at_unix_ms,
        read_enum(Change, change),
        MemberId(member),
        Epoch(epoch),
        read_enum(Cause, cause),
    )


def _check_decoded(state: TableState, members: int) -> None:
    """Raise MalformedFrameError if a decoded table violates an invariant."""
    try:
        assert len(state.members) == members, "a member is there twice"
        assert not state.policy.validate(), state.policy
        state.check_invariants()
    except AssertionError as error:
        raise MalformedFrameError(f"inconsistent table: {error}") from error
