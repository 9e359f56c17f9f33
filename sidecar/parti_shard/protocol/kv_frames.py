"""Frames between members for the key-value store. `member_frames` assigns their kind bytes."""

from struct import Struct

import msgspec

from parti_kv.limits import BATCH_BYTES_MAX
from parti_kv.values import SessionId
from parti_shard.errors import MalformedFrameError, Reason
from parti_shard.packing import Reader, known_at, read_enum, read_flag

# The largest encoded command: a full batch of writes plus its metadata.
COMMAND_BYTES_MAX = BATCH_BYTES_MAX + (64 << 10)
KEEP_SESSIONS_MAX = 4_096  # The most sessions that one keep-alive frame may list.

_REQUEST = Struct("<QI")
_REFUSED = Struct("<QB")
_KEPT = Struct("<QBI")


class KvPropose(msgspec.Struct, frozen=True):
    """Forwards an encoded store command to the leader."""

    request: int
    command: bytes


class KvRefused(msgspec.Struct, frozen=True):
    """Reports that the forwarded command certainly did not enter the log through this member."""

    request: int
    reason: Reason


class KvKeep(msgspec.Struct, frozen=True):
    """Asks the leader to renew these client sessions."""

    request: int
    sessions: tuple[SessionId, ...]


class KvKept(msgspec.Struct, frozen=True):
    """Reports which of the sessions are alive. Unless `reason` is OK, their state is unknown."""

    request: int
    reason: Reason
    alive: tuple[bool, ...] = ()


def encode_propose(frame: KvPropose, _level: int) -> bytes:
    assert len(frame.command) <= COMMAND_BYTES_MAX, len(frame.command)
    return _REQUEST.pack(frame.request, len(frame.command)) + frame.command


def decode_propose(reader: Reader) -> KvPropose:
    return KvPropose(reader.int64(), reader.blob(COMMAND_BYTES_MAX))


def encode_refused(frame: KvRefused, level: int) -> bytes:
    return _REFUSED.pack(frame.request, known_at(level, frame.reason))


def decode_refused(reader: Reader) -> KvRefused:
    request, reason = reader.fields(_REFUSED)
    return KvRefused(request, read_enum(Reason, reason))


def encode_keep(frame: KvKeep, _level: int) -> bytes:
    assert len(frame.sessions) <= KEEP_SESSIONS_MAX, len(frame.sessions)
    count = len(frame.sessions)
    return _REQUEST.pack(frame.request, count) + Struct(f"<{count}Q").pack(*frame.sessions)


def decode_keep(reader: Reader) -> KvKeep:
    request, count = reader.fields(_REQUEST)
    _check_count(count)
    return KvKeep(request, tuple(map(SessionId, reader.column("Q", count))))


def encode_kept(frame: KvKept, level: int) -> bytes:
    return _KEPT.pack(frame.request, known_at(level, frame.reason), len(frame.alive)) + bytes(
        frame.alive
    )


def decode_kept(reader: Reader) -> KvKept:
    request, reason, count = reader.fields(_KEPT)
    _check_count(count)
    alive = tuple(map(read_flag, reader.column("B", count)))
    return KvKept(request, read_enum(Reason, reason), alive)


def _check_count(count: int) -> None:
    if count > KEEP_SESSIONS_MAX:
        raise MalformedFrameError(f"{count} sessions in a frame, the limit is {KEEP_SESSIONS_MAX}")
