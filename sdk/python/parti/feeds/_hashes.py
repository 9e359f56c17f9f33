"""The hash functions with which brokers and their clients map a key to a partition."""

import functools
import re
import struct
import zlib
from collections.abc import Callable
from typing import Final

import xxhash

KeyHash = str  # a name in `HASHES`, or "xxh3:SEED"

KEYS_CACHED: Final = 8_192  # hashing in Python costs as much as all other work on a record
_WORD: Final = 0xFFFFFFFF
_MURMUR: Final = 0x5BD1E995


@functools.lru_cache(KEYS_CACHED)
def fnv1a(key: bytes) -> int:
    """Return the 32-bit FNV-1a hash, which `partition()` uses in NATS subject transforms."""
    value = 0x811C9DC5
    for byte in key:
        value = (value ^ byte) * 0x01000193 & _WORD
    return value


def sarama(key: bytes) -> int:
    """Return the hash of Sarama's default partitioner: FNV-1a as an int32, without the sign."""
    value = fnv1a(key)
    return min(value, _WORD + 1 - value)


@functools.lru_cache(KEYS_CACHED)
def murmur2(key: bytes) -> int:
    """Return the Murmur2 hash of Kafka's Java client, with its seed and without the sign bit."""
    whole = len(key) & ~3
    value = 0x9747B28C ^ len(key)
    for (word,) in struct.iter_unpack("<I", key[:whole]):
        mixed = word * _MURMUR & _WORD
        value = (value * _MURMUR ^ (mixed ^ mixed >> 24) * _MURMUR) & _WORD
    if whole < len(key):
        value = (value ^ int.from_bytes(key[whole:], "little")) * _MURMUR & _WORD
    value = (value ^ value >> 13) * _MURMUR & _WORD
    return (value ^ value >> 15) & 0x7FFFFFFF


HASHES: Final[dict[str, Callable[[bytes], int]]] = {
    "xxh3": xxhash.xxh3_64_intdigest,
    "fnv1a": fnv1a,
    "murmur2": murmur2,
    "crc32": zlib.crc32,
    "sarama": sarama,
}


def canonical_name(name: str) -> str:
    """Return the one spelling of a hash's name, in which xxh3 has no seed of 0."""
    if name in HASHES:
        return name
    seeded = re.fullmatch(r"xxh3:([0-9]{1,20})", str(name))
    if seeded is None or (seed := int(seeded[1])) >= 1 << 64:
        raise ValueError(
            f"key_hash must be one of {', '.join(HASHES)}, or xxh3:SEED with a seed of up to "
            f"64 bits, not {name!r}"
        )
    return f"xxh3:{seed}" if seed else "xxh3"


def hash_named(name: str) -> Callable[[bytes], int]:
    name, _, seed = canonical_name(name).partition(":")
    return functools.partial(xxhash.xxh3_64_intdigest, seed=int(seed)) if seed else HASHES[name]
