"""Applies log entries with the state machine of whatever version runs this.

`python -m tests.released.applying` reads a pickled `Log` and prints the digests of its states.
"""

import hashlib
import pickle
import sys
from collections.abc import Iterator
from typing import NamedTuple

from parti_kv.store import KvStore
from parti_raft.confchange import decode_conf_change
from parti_raft.types import ConfState, EntryType, LogIndex
from tests.released.finding import found

unpack_commands = found("parti_raft", "unpack_commands")


class Log(NamedTuple):
    """The first table, and the entries after it: kind and data."""

    first: bytes
    entries: list[tuple[int, bytes]]


def digests(log: Log) -> Iterator[str]:
    """Yield the digest of the state after each entry."""
    machine = found("parti_shard", "ClusterMachine")(
        found("parti_shard", "Table").empty(), KvStore(), 0
    )
    machine.restore(LogIndex(1), log.first)
    for index, (kind, data) in enumerate(log.entries, 2):
        if kind == EntryType.NORMAL:
            machine.apply(LogIndex(index), unpack_commands(data))
        else:
            change = decode_conf_change(EntryType(kind), data)
            machine.configured(LogIndex(index), change, ConfState())
        yield hashlib.sha256(machine.snapshot()).hexdigest()


if __name__ == "__main__":
    sys.stdout.write("\n".join(digests(Log(*pickle.load(sys.stdin.buffer)))))
