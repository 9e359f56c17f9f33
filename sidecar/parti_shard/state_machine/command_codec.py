"""Encode and decode batches of table commands, the content of normal log entries.

A batch is a header (its level, the proposer's wall clock in Unix ms, the number of commands)
followed by the commands, each a kind byte and fixed-width fields. Most are grants and revokes, of
34 and 22 bytes. Decoding rejects anything that it does not fully understand: a member must never
apply part of an entry that other members apply whole.
"""

from collections.abc import Callable, Sequence
from struct import Struct
from typing import Any

from msgspec.structs import replace

from parti_shard.errors import MalformedFrameError, refuse_above
from parti_shard.ids import Epoch, LogIndex, MemberId, PartitionId, SessionId
from parti_shard.levels import ANNOUNCED_MOVES_LEVEL, FIRST_LEVEL, NODES_LEVEL, ORDINAL_LEVEL
from parti_shard.limits import PARTITIONS_MAX, CoordinatorTimes
from parti_shard.packing import Reader, known_at, pack_text, read_enum, read_flag
from parti_shard.state_machine.commands import (
    Announce,
    Cause,
    CloseSession,
    Command,
    DescribeMember,
    ExpireSession,
    Grant,
    Intent,
    NewMember,
    OpenSession,
    Pin,
    Raise,
    Release,
    Require,
    Revoke,
    SetIntent,
    SetPolicy,
    Split,
)
from parti_shard.state_machine.policy import LOAD_MEASURES, STRATEGIES, Policy, Strategy

COMMANDS_MAX = CoordinatorTimes().commands_per_entry_max

_OPEN, _CLOSE, _EXPIRE, _GRANT, _REVOKE, _RELEASE, _INTENT, _PIN, _POLICY = range(1, 10)
_DESCRIBE, _REQUIRE, _RAISE, _SPLIT, _ANNOUNCE = range(10, 15)

_HEADER = Struct("<BQI")  # level, at_unix_ms, count
_OPEN_FIELDS = Struct("<QQQIB")  # member, previous session, nonce, capacity, router only
_SESSION = Struct("<BQ")
_GRANT_FIELDS = Struct("<BIQQQB")  # kind, partition, expected epoch, member, session, cause
_REVOKE_FIELDS = Struct("<BIQQB")  # kind, partition, expected epoch, target, cause
_RELEASE_FIELDS = Struct("<BIQQ")  # kind, partition, epoch, session
_INTENT_FIELDS = Struct("<BQB")
_DESCRIBE_FIELDS = Struct("<BQI")  # kind, member, capacity; the zone follows
_REQUIRE_FIELDS = Struct("<BQ")
_PIN_FIELDS = Struct("<BIQ")
_RAISE_FIELDS = Struct("<BB")
_SPLIT_FIELDS = Struct("<BI")
_POLICY_FIELDS = Struct("<BBIIIIBIIB")
_NEWER_POLICY_FIELDS = Struct("<IB")  # from level 3: patience, load measure
_PAUSED = Struct("<I")  # follows a grant from level 3
_MEMBER_FIELDS = Struct("<BQ")  # level, member


def encode_batch(at_unix_ms: int, commands: Sequence[Command], level: int) -> bytes:
    """Encode at most `COMMANDS_MAX` commands for this level.

    Raises PartiError if a command needs a higher level.
    """
    assert 0 < len(commands) <= COMMANDS_MAX, f"a batch of {len(commands)} commands"
    parts = [_HEADER.pack(level, at_unix_ms, len(commands))]
    for command in commands:
        since, encoder = _ENCODERS[type(command)]
        if since > level:
            refuse_above(level, since, type(command).__name__)
        parts.append(encoder(command, level))
    return b"".join(parts)


def decode_batch(data: bytes) -> tuple[int, list[Command]]:
    """Return the proposer's wall clock and the commands; `MalformedFrameError` if damaged."""
    reader = Reader(data)
    level, at_unix_ms, count = reader.fields(_HEADER)
    reader.written_at(level)
    if not 0 < count <= COMMANDS_MAX:
        raise MalformedFrameError(f"a batch of {count} commands, the limit is {COMMANDS_MAX}")
    commands: list[Command] = []
    for _ in range(count):
        decoder = _DECODERS.get(data[reader.offset] if reader.offset < len(data) else 0)
        if decoder is None:
            raise MalformedFrameError(
                f"the log entry is damaged or from a newer version: it has no command of a "
                f"known type at byte {reader.offset}"
            )
        commands.append(decoder(reader))
    reader.end()
    return at_unix_ms, commands


def encode_member(member: NewMember, level: int) -> bytes:
    """Encode a new member's record for the context of the configuration change that adds it."""
    texts = (member.name, member.address, member.zone)
    return _MEMBER_FIELDS.pack(level, member.member) + b"".join(map(pack_text, texts))


def decode_member(data: bytes) -> NewMember:
    reader = Reader(data)
    level, member = reader.fields(_MEMBER_FIELDS)
    reader.written_at(level)
    if member == 0:
        raise MalformedFrameError("a new member without an id")
    record = NewMember(MemberId(member), reader.text(), reader.text(), reader.text())
    reader.end()
    return record


def encode_policy(policy: Policy, level: int) -> bytes:
    """Encode the fields of a policy that exist at this level."""
    fields = _POLICY_FIELDS.pack(
        STRATEGIES.index(policy.strategy),
        policy.rebalance,
        policy.moves_in_flight_max,
        policy.partition_cooldown_ms,
        policy.coalesce_quiet_ms,
        policy.coalesce_max_ms,
        policy.voters_max,
        policy.voter_replace_after_ms,
        policy.move_deadline_ms,
        policy.load_aware,
    )
    if level < ANNOUNCED_MOVES_LEVEL:
        return fields
    measure = LOAD_MEASURES.index(policy.load_by)
    return fields + _NEWER_POLICY_FIELDS.pack(policy.move_patience_ms, measure)


def read_policy(reader: Reader) -> Policy:
    """Decode a policy without validating it; the table does that."""
    strategy, rebalance, moves, cooldown, quiet, longest, voters, after, deadline, load = (
        reader.fields(_POLICY_FIELDS)
    )
    if strategy >= len(STRATEGIES):
        raise MalformedFrameError(f"unknown strategy {strategy}")
    policy = Policy(
        strategy=STRATEGIES[strategy],
        rebalance=read_flag(rebalance),
        moves_in_flight_max=moves,
        partition_cooldown_ms=cooldown,
        coalesce_quiet_ms=quiet,
        coalesce_max_ms=longest,
        voters_max=voters,
        voter_replace_after_ms=after,
        move_deadline_ms=deadline,
        load_aware=read_flag(load),
    )
    if reader.level < ANNOUNCED_MOVES_LEVEL:
        return policy
    patience_ms, measure = reader.fields(_NEWER_POLICY_FIELDS)
    if measure >= len(LOAD_MEASURES):
        raise MalformedFrameError(f"unknown load_by {measure}")
    return replace(policy, move_patience_ms=patience_ms, load_by=LOAD_MEASURES[measure])


def _encode_set_policy(command: SetPolicy, level: int) -> bytes:
    if level < ANNOUNCED_MOVES_LEVEL and (newer := command.policy.newer_values()):
        refuse_above(level, ANNOUNCED_MOVES_LEVEL, f"setting {' and '.join(newer)}")
    if level < ORDINAL_LEVEL and command.policy.strategy is Strategy.ORDINAL:
        refuse_above(level, ORDINAL_LEVEL, "the strategy ordinal")
    return bytes((_POLICY,)) + encode_policy(command.policy, level)


def _encode_open(command: OpenSession, level: int) -> bytes:
    fields = _OPEN_FIELDS.pack(
        command.member,
        command.previous_session,
        command.nonce,
        command.capacity,
        command.router_only,
    )
    texts = (command.name, command.address, command.zone, command.version)
    level_byte = bytes((command.level,)) if level >= 2 else b""
    return bytes((_OPEN,)) + fields + b"".join(map(pack_text, texts)) + level_byte


def _decode_open(reader: Reader) -> OpenSession:
    reader.byte()
    member, previous, nonce, capacity, router_only = reader.fields(_OPEN_FIELDS)
    return OpenSession(
        member=MemberId(member),
        previous_session=SessionId(previous),
        nonce=nonce,
        name=reader.text(),
        address=reader.text(),
        zone=reader.text(),
        capacity=capacity,
        router_only=read_flag(router_only),
        version=reader.text(),
        level=reader.byte() if reader.level >= 2 else FIRST_LEVEL,
    )


def _encode_grant(command: Grant, level: int) -> bytes:
    fields = _GRANT_FIELDS.pack(
        _GRANT,
        command.partition,
        command.expect_epoch,
        command.member,
        command.session,
        known_at(level, command.cause),
    )
    return fields + _PAUSED.pack(command.paused_ms) if level >= ANNOUNCED_MOVES_LEVEL else fields


def _decode_grant(reader: Reader) -> Grant:
    _, partition, epoch, member, session, cause = reader.fields(_GRANT_FIELDS)
    return Grant(
        _partition(partition),
        Epoch(epoch),
        MemberId(member),
        SessionId(session),
        read_enum(Cause, cause),
        reader.int32() if reader.level >= ANNOUNCED_MOVES_LEVEL else 0,
    )


def _encode_revoke(command: Revoke | Announce, level: int) -> bytes:
    return _REVOKE_FIELDS.pack(
        _REVOKE if isinstance(command, Revoke) else _ANNOUNCE,
        command.partition,
        command.expect_epoch,
        command.target,
        known_at(level, command.cause),
    )


def _decode_revoke(reader: Reader) -> Revoke | Announce:
    kind, partition, epoch, target, cause = reader.fields(_REVOKE_FIELDS)
    command = Revoke if kind == _REVOKE else Announce
    return command(_partition(partition), Epoch(epoch), MemberId(target), read_enum(Cause, cause))


def _encode_release(command: Release, _level: int) -> bytes:
    return _RELEASE_FIELDS.pack(_RELEASE, command.partition, command.epoch, command.session)


def _decode_release(reader: Reader) -> Release:
    _, partition, epoch, session = reader.fields(_RELEASE_FIELDS)
    return Release(_partition(partition), Epoch(epoch), SessionId(session))


def _decode_close(reader: Reader) -> CloseSession:
    return CloseSession(SessionId(reader.fields(_SESSION)[1]))


def _decode_expire(reader: Reader) -> ExpireSession:
    return ExpireSession(SessionId(reader.fields(_SESSION)[1]))


def _decode_intent(reader: Reader) -> SetIntent:
    _, member, intent = reader.fields(_INTENT_FIELDS)
    return SetIntent(MemberId(member), read_enum(Intent, intent))


def _encode_describe(command: DescribeMember, level: int) -> bytes:
    fields = _DESCRIBE_FIELDS.pack(_DESCRIBE, command.member, command.capacity)
    if level >= NODES_LEVEL:
        return fields + pack_text(command.zone) + pack_text(command.node)
    if command.node:
        refuse_above(level, NODES_LEVEL, "setting a member's node")
    return fields + pack_text(command.zone)


def _decode_describe(reader: Reader) -> DescribeMember:
    _, member, capacity = reader.fields(_DESCRIBE_FIELDS)
    zone = reader.text()
    node = reader.text() if reader.level >= NODES_LEVEL else ""
    return DescribeMember(MemberId(member), zone, capacity, node)


def _decode_require(reader: Reader) -> Require:
    return Require(LogIndex(reader.fields(_REQUIRE_FIELDS)[1]))


def _encode_intent(command: SetIntent, level: int) -> bytes:
    return _INTENT_FIELDS.pack(_INTENT, command.member, known_at(level, command.intent))


def _encode_raise(command: Raise, level: int) -> bytes:
    assert command.level == level + 1, f"from level {level} to {command.level}"
    return _RAISE_FIELDS.pack(_RAISE, command.level)


def _decode_pin(reader: Reader) -> Pin:
    _, partition, member = reader.fields(_PIN_FIELDS)
    return Pin(_partition(partition), MemberId(member))


def _decode_policy(reader: Reader) -> SetPolicy:
    reader.byte()
    return SetPolicy(read_policy(reader))


def _partition(value: int) -> PartitionId:
    if value >= PARTITIONS_MAX:
        raise MalformedFrameError(f"invalid partition {value}")
    return PartitionId(value)


# Command type -> (first level that supports it, encoder).
_ENCODERS: dict[type[Command], tuple[int, Callable[[Any, int], bytes]]] = {
    OpenSession: (1, _encode_open),
    CloseSession: (1, lambda command, _: _SESSION.pack(_CLOSE, command.session)),
    ExpireSession: (1, lambda command, _: _SESSION.pack(_EXPIRE, command.session)),
    Grant: (1, _encode_grant),
    Revoke: (1, _encode_revoke),
    Release: (1, _encode_release),
    SetIntent: (1, _encode_intent),
    DescribeMember: (1, _encode_describe),
    Require: (1, lambda command, _: _REQUIRE_FIELDS.pack(_REQUIRE, command.config_index)),
    Pin: (1, lambda command, _: _PIN_FIELDS.pack(_PIN, command.partition, command.member)),
    SetPolicy: (1, _encode_set_policy),
    # The command that raises the format level is itself encoded in the old format.
    Raise: (1, _encode_raise),
    Split: (2, lambda command, _: _SPLIT_FIELDS.pack(_SPLIT, command.partitions)),
    Announce: (ANNOUNCED_MOVES_LEVEL, _encode_revoke),
}

_DECODERS: dict[int, Callable[[Reader], Command]] = {
    _OPEN: _decode_open,
    _CLOSE: _decode_close,
    _EXPIRE: _decode_expire,
    _GRANT: _decode_grant,
    _REVOKE: _decode_revoke,
    _ANNOUNCE: _decode_revoke,
    _RELEASE: _decode_release,
    _INTENT: _decode_intent,
    _DESCRIBE: _decode_describe,
    _REQUIRE: _decode_require,
    _PIN: _decode_pin,
    _POLICY: _decode_policy,
    _RAISE: lambda reader: Raise(reader.fields(_RAISE_FIELDS)[1]),
    _SPLIT: lambda reader: Split(reader.fields(_SPLIT_FIELDS)[1]),
}
