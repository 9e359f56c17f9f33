"""The ids and the stored form of receipts, by which a retry gets the first answer."""

import hashlib
from collections.abc import Awaitable, Callable
from typing import Final, NamedTuple

from xxhash import xxh3_64_digest

from parti.entities._model.wire import Call, Reader, pack

Receipt = tuple[bytes, bytes, int]  # id, answer, expiry in milliseconds

ROWS: Final = Reader(list[Receipt])
SLOT_MS: Final = 10_000  # the receipts that expire within one slot are forgotten together
OVERHEAD_BYTES: Final = 160  # of an answer in a dict


class First(NamedTuple):
    """The first call with an id: its answer and the hash of its arguments, or how to read them."""

    answer: bytes = b""
    digest: bytes = b""
    # Gets the repeat's deadline. Returns None for a missing row, or raises like `Common.ask`.
    read: Callable[[int], Awaitable[First | None]] | None = None


def receipt_id(key: bytes, call: Call) -> bytes:
    """Return a call's receipt id. It starts with the key's hash, so that a split can divide
    them.
    """
    name = pack((key, call.call, str(call.id)))
    return xxh3_64_digest(key) + hashlib.blake2b(name, digest_size=16).digest()


def arguments_id(name: bytes) -> bytes:
    """Return the id under which the hash of a call's arguments is kept.

    The hash is a receipt of its own, because the stored form of a receipt has three items.
    """
    return name + b"a"
