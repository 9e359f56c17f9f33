"""Encode and decode the store's commands.

A command begins with a marker byte that distinguishes it from a batch of table commands, the
cluster level at which it was written, and its kind. Writes are stored as columns. Decoding rejects
anything that it does not fully understand: a member must never apply part of an entry that other
members apply whole.
"""

from collections.abc import Callable, Sequence
from struct import Struct
from typing import Any, Final

from parti_kv.commands import (
    CloseSession,
    Command,
    Configure,
    ExpireSession,
    Op,
    OpenSession,
    Writes,
)
from parti_kv.errors import MalformedKvError, TooLargeError
from parti_kv.limits import (
    BATCH_BYTES_MAX,
    BATCH_OPS_MAX,
    KEY_BYTES_MAX,
    SESSION_TTL_MS_MAX,
    SESSION_TTL_MS_MIN,
    STORE_BYTES_MAX_MAX,
    VALUE_BYTES_MAX,
)
from parti_kv.packing import Reader, pack_column
from parti_kv.txn import Txn, decode_txn, encode_txn
from parti_kv.values import NO_SESSION, SessionId

MARK: Final = 0x4B  # the first byte of every command of the store

_WRITES, _OPEN, _CLOSE, _EXPIRE, _CONFIGURE = range(1, 6)

_HEAD = Struct("<BBB")
_WRITES_FIELDS = Struct("<QQQQI")  # origin, request, session, acknowledged below, count
_OPEN_FIELDS = Struct("<QQQI")
_CLOSE_FIELDS = Struct("<QQQ")
_ONE = Struct("<Q")
_KNOWN_OPS = frozenset(Op)
_LOCK_OPS = frozenset({Op.ACQUIRE, Op.RELEASE})


def encode_command(command: Command, level: int) -> bytes:
    """Return the command encoded for this level. Raises MalformedKvError if it is invalid."""
    kind, since, encoder = _ENCODERS[type(command)]
    if since > level:
        raise MalformedKvError(f"{type(command).__name__} needs level {since}, this is {level}")
    return _HEAD.pack(MARK, level, kind) + encoder(command)


def decode_command(data: bytes, newest_level: int) -> Command:
    """Decode a command. Raises MalformedKvError if it is invalid or above `newest_level`."""
    reader = Reader(data)
    mark, level, kind = reader.fields(_HEAD)
    decoder = _DECODERS.get(kind)
    if mark != MARK or not 1 <= level <= newest_level or decoder is None:
        raise MalformedKvError(f"a command {mark:#x} of kind {kind}, written at level {level}")
    command = decoder(reader)
    reader.end()
    return command


def is_kv(command: bytes) -> bool:
    """Return whether an encoded log command belongs to the key-value store."""
    return bool(command) and command[0] == MARK


def _encode_writes(writes: Writes) -> bytes:
    values: list[bytes] = list(writes.values)
    for position, txn in writes.txns.items():
        values[position] = encode_txn(txn)
        decode_txn(values[position])
    key_lengths, value_lengths = list(map(len, writes.keys)), list(map(len, values))
    count = len(writes.ops)
    assert all(len(column) == count for column in (key_lengths, value_lengths, writes.expects))
    _check_sizes(count, key_lengths, value_lengths)
    _check_writes(writes, key_lengths, value_lengths)
    if any(key_lengths[position] for position in writes.txns):
        raise MalformedKvError("a transaction with a key is invalid: put the keys in its actions")
    return b"".join(
        (
            _WRITES_FIELDS.pack(
                writes.origin, writes.request, writes.session, writes.acknowledged_below, count
            ),
            bytes(writes.ops),
            pack_column("Q", writes.seqs),
            pack_column("Q", writes.expects),
            pack_column("H", key_lengths),
            pack_column("I", value_lengths),
            *writes.keys,
            *values,
        )
    )


def _decode_writes(reader: Reader) -> Writes:
    origin, request, session, acknowledged_below, count = reader.fields(_WRITES_FIELDS)
    _check_sizes(count, (), ())
    ops = reader.take(count)
    seqs = reader.column("Q", count)
    expects = reader.column("Q", count)
    key_lengths = reader.column("H", count)
    value_lengths = reader.column("I", count)
    _check_sizes(count, key_lengths, value_lengths)
    writes = Writes(
        ops=ops,
        keys=reader.slices(key_lengths),
        values=reader.slices(value_lengths),
        expects=expects,
        seqs=seqs,
        session=SessionId(session),
        acknowledged_below=acknowledged_below,
        origin=origin,
        request=request,
    )
    if Op.TXN in ops:
        _read_txns(writes)
    _check_writes(writes, key_lengths, value_lengths)
    return writes


def _check_sizes(count: int, key_lengths: Sequence[int], value_lengths: Sequence[int]) -> None:
    if count > BATCH_OPS_MAX:
        raise MalformedKvError(f"a batch of {count} writes, the limit is {BATCH_OPS_MAX}")
    if max(key_lengths, default=0) > KEY_BYTES_MAX:
        raise TooLargeError(f"a key of more than {KEY_BYTES_MAX} bytes is not allowed: shorten it")
    if sum(key_lengths) + sum(value_lengths) > BATCH_BYTES_MAX:
        raise TooLargeError(
            f"a batch of more than {BATCH_BYTES_MAX} bytes is not allowed: split it"
        )


def _check_writes(writes: Writes, key_lengths: Sequence[int], value_lengths: Sequence[int]) -> None:
    """Reject invalid writes in a batch. Runs before proposing and again when applying."""
    kinds = set(writes.ops)
    if not kinds <= _KNOWN_OPS:
        raise MalformedKvError(
            f"a write has the unknown kind {min(kinds - _KNOWN_OPS)}: send a known operation, "
            "or upgrade the sidecar if the client is newer"
        )
    if writes.session == NO_SESSION and not kinds.isdisjoint(_LOCK_OPS):
        raise MalformedKvError("a lock without a session is not allowed: open a session first")
    txns = writes.txns
    if (txns or Op.TXN in kinds) and txns.keys() != {
        position for position, op in enumerate(writes.ops) if op == Op.TXN
    }:
        raise MalformedKvError("a transaction was sent without its content")
    if min(key_lengths, default=1) == 0 and not all(
        length or position in txns for position, length in enumerate(key_lengths)
    ):
        raise MalformedKvError("a write has an empty key")
    if max(value_lengths, default=0) > VALUE_BYTES_MAX and not all(
        length <= VALUE_BYTES_MAX or position in txns
        for position, length in enumerate(value_lengths)
    ):
        raise TooLargeError(
            f"a value of more than {VALUE_BYTES_MAX} bytes is not allowed: split it over "
            "several keys"
        )


def _read_txns(writes: Writes) -> None:
    """Decode the batch's transactions from `values` into `txns`.

    A key on a transaction is ignored: the encoder rejects it, but an old log may contain one.
    """
    values: list[bytes] = list(writes.values)
    txns: dict[int, Txn] = {}
    for position, op in enumerate(writes.ops):
        if op == Op.TXN:
            txns[position] = decode_txn(values[position])
            values[position] = b""
    writes.values, writes.txns = values, txns


def _encode_open(command: OpenSession) -> bytes:
    _check_ttl(command.ttl_ms)
    return _OPEN_FIELDS.pack(command.origin, command.request, command.nonce, command.ttl_ms)


def _decode_open(reader: Reader) -> OpenSession:
    origin, request, nonce, ttl_ms = reader.fields(_OPEN_FIELDS)
    _check_ttl(ttl_ms)
    return OpenSession(nonce, ttl_ms, origin, request)


def _check_ttl(ttl_ms: int) -> None:
    if not SESSION_TTL_MS_MIN <= ttl_ms <= SESSION_TTL_MS_MAX:
        limits = f"{SESSION_TTL_MS_MIN} to {SESSION_TTL_MS_MAX}"
        raise MalformedKvError(f"a session with a TTL of {ttl_ms} ms, it may be {limits}")


def _decode_close(reader: Reader) -> CloseSession:
    origin, request, session = reader.fields(_CLOSE_FIELDS)
    return CloseSession(SessionId(session), origin, request)


def _decode_configure(reader: Reader) -> Configure:
    (bytes_max,) = reader.fields(_ONE)
    if bytes_max > STORE_BYTES_MAX_MAX:
        raise MalformedKvError(f"the store's size limit of {bytes_max} bytes is out of range")
    return Configure(bytes_max)


# Command type -> (kind byte, first level that supports it, encoder).
_ENCODERS: dict[type[Command], tuple[int, int, Callable[[Any], bytes]]] = {
    Writes: (_WRITES, 1, _encode_writes),
    OpenSession: (_OPEN, 1, _encode_open),
    CloseSession: (
        _CLOSE,
        1,
        lambda command: _CLOSE_FIELDS.pack(command.origin, command.request, command.session),
    ),
    ExpireSession: (_EXPIRE, 1, lambda command: _ONE.pack(command.session)),
    Configure: (_CONFIGURE, 1, lambda command: _ONE.pack(command.bytes_max)),
}

_DECODERS: dict[int, Callable[[Reader], Command]] = {
    _WRITES: _decode_writes,
    _OPEN: _decode_open,
    _CLOSE: _decode_close,
    _EXPIRE: lambda reader: ExpireSession(SessionId(reader.fields(_ONE)[0])),
    _CONFIGURE: _decode_configure,
}
