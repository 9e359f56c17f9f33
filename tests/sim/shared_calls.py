"""The calls of plans with shared methods: reads and turns, in the payloads of real entity calls."""

import json
import zlib
from random import Random
from typing import Final

READS: Final = ("A.read", "A.count")
METHODS: Final = (*READS, "A.read", "A.read", "A.add", "A.add", "A.add")
# What a worker announces. One of another release may run a read's method as a turn.
ANNOUNCED: Final = (*[frozenset(READS)] * 4, frozenset(READS[:1]), frozenset())
DEPTHS: Final = (0, 0, 0, 1, 2)
HOT_SLOTS: Final = 2  # most bursts go to this many partitions, so that clients meet there
_READ_ENDINGS: Final = tuple(f'"{method}"}}'.encode() for method in READS)


def call(uid: bytes, rng: Random) -> bytes:
    """Return the payload of a read or a turn, which is as unique as `uid`."""
    # A worker sends the calls of each depth with a client of their own.
    depth = DEPTHS[zlib.crc32(uid.rpartition(b":")[0]) % len(DEPTHS)]
    nesting = {"depth": depth} if depth else {}
    return json.dumps({"id": uid.decode(), **nesting, "call": rng.choice(METHODS)}).encode()


def is_nested(payload: bytes) -> bool:
    return b'"depth"' in payload


def is_read(payload: bytes) -> bool:
    return payload.endswith(_READ_ENDINGS)


def turns_await(slot: int) -> bool:
    """Return whether workers report the keys of this slot, so that reads pass all their turns."""
    return slot % 2 == 1


def burst(rng: Random, slots: int) -> list[int]:
    """Return the partitions of one frame, which are all the same."""
    slot = rng.randrange(rng.choice((HOT_SLOTS, HOT_SLOTS, slots)))
    return [slot] * rng.choice((1, 2, 6, 12))
