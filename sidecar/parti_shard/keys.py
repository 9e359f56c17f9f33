"""Map keys to partitions. All members and clients must always agree, so the hash has no seed."""

import xxhash

from parti_shard.ids import PartitionId


def partition_of(key: bytes, partitions: int) -> PartitionId:
    return PartitionId(xxhash.xxh3_64_intdigest(key) % partitions)
