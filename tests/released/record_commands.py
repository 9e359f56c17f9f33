"""Has the last release apply a random log, and archives the log with the digest of each state.

`python -m tests.released.record_commands` writes `stored/commands-VERSION.tar.xz`.
"""

import json
import pickle
import subprocess
from pathlib import Path
from random import Random
from tempfile import TemporaryDirectory
from typing import Final

from parti_kv.codec import encode_command
from parti_kv.store import KvStore
from parti_raft.confchange import ChangeType, ConfChangeV2, SingleChange, encode_conf_change
from parti_raft.replica.entry_batch import pack_commands
from parti_raft.types import ConfState, EntryType, LogIndex, MemberId
from parti_shard.state_machine.cluster_machine import ClusterMachine
from parti_shard.state_machine.command_codec import encode_batch, encode_member
from parti_shard.state_machine.commands import NewMember, Raise, Require
from parti_shard.state_machine.policy import Policy
from parti_shard.state_machine.table import Table
from tests.parti_kv import random_commands as of_the_store
from tests.parti_shard.state_machine import random_commands as of_the_table
from tests.released.applying import Log
from tests.released.archives import STORED, pack
from tests.released.programs import LAST_VERSION, RELEASED_LEVEL, Programs, released

ENTRIES: Final = 1_000
PARTITIONS: Final = 8
DIGEST_CHARACTERS: Final = 8  # of each state; whole digests would double an archive


def digests_by(programs: Programs, log: Log) -> list[str]:
    """Return the digest of the state after each entry, as a release computes it."""
    plain = (log.first, [(int(kind), data) for kind, data in log.entries])
    command = programs.with_sdk("tests.released.applying")
    return subprocess.check_output(command, input=pickle.dumps(plain), timeout=90).decode().split()


def record(programs: Programs, level: int, version: str) -> None:
    log = random_log(Random(version), level)
    content = {
        "first": log.first.hex(),
        "entries": [(int(kind), data.hex()) for kind, data in log.entries],
        "digests": [each[:DIGEST_CHARACTERS] for each in digests_by(programs, log)],
    }
    with TemporaryDirectory() as folder:
        Path(folder, "log.json").write_text(json.dumps(content))
        pack(Path(folder), STORED / f"commands-{version}.tar.xz")


def random_log(rng: Random, level: int) -> Log:
    """Generate a log while applying it, so that most commands refer to state that exists."""
    table, store = Table.initial("c", PARTITIONS, Policy(), member(1)), KvStore()
    table.advance(LogIndex(1))
    machine = ClusterMachine(table, store, 0)
    log = Log(table.snapshot(), [])
    for index in map(LogIndex, range(2, ENTRIES + 2)):
        if table.level < level and index > ENTRIES // 10:
            commands = [encode_batch(0, [Raise(table.level + 1)], table.level)]
            machine.apply(index, commands)
            kind, data = EntryType.NORMAL, pack_commands(commands)
        elif rng.random() < 0.03:
            change = configuration(rng, table)
            machine.configured(index, change, ConfState())
            kind, data = encode_conf_change(change)
        else:
            commands = [
                rng.choice((table_commands, store_command))(rng, table, store)
                for _ in range(rng.choice((1, 1, 2, 0)))
            ]
            machine.apply(index, commands)
            kind, data = EntryType.NORMAL, pack_commands(commands) if commands else b""
        log.entries.append((kind, data))
    assert table.level == level
    return log


def table_commands(rng: Random, table: Table, _: KvStore) -> bytes:
    required = rng.choice((table.config_index, table.applied_index))
    first = [Require(required)] if rng.random() < 0.2 else []
    drawn = (of_the_table.random_command(rng, table) for _ in range(rng.randint(1, 3)))
    return encode_batch(rng.randrange(1 << 40), [*first, *drawn], table.level)


def store_command(rng: Random, _: Table, store: KvStore) -> bytes:
    return encode_command(of_the_store.random_command(rng, store), store.level)


def configuration(rng: Random, table: Table) -> ConfChangeV2:
    """Return a random change that adds a member, changes its role or removes an idle one."""
    number = rng.choice(of_the_table.MEMBERS)
    known = table.members.get(number)
    if known is not None and not known.session and rng.random() < 0.5:
        return ConfChangeV2(changes=(SingleChange(ChangeType.REMOVE, number),))
    kind = rng.choice((ChangeType.ADD_VOTER, ChangeType.ADD_LEARNER))
    context = b"" if known else encode_member(member(number), table.level)
    return ConfChangeV2(changes=(SingleChange(kind, number),), context=context)


def member(number: int) -> NewMember:
    return NewMember(MemberId(number), f"a-{number}", f"host-{number}", "zone")


if __name__ == "__main__":
    record(released(), RELEASED_LEVEL, LAST_VERSION)
