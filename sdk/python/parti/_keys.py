"""Maps keys to partitions, with the same hash as the sidecars."""

from typing import Final

from xxhash import xxh3_64_intdigest

from parti._arguments import bounded, checked_key

PARTITIONS_MAX: Final = 65_536


def partition_of(key: bytes | str, partitions: int) -> int:
    """Compute the partition of a key locally, for a cluster with `partitions` partitions."""
    count = bounded(partitions, "number of partitions", 1, PARTITIONS_MAX)
    return xxh3_64_intdigest(checked_key(key)) % count
