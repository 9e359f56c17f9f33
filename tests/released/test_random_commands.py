"""A released state machine and today's compute the same states from the same random log.

Two versions that disagree here would disagree in a cluster that rolls from one to the other.
"""

from __future__ import annotations

import pickle
import subprocess
from itertools import pairwise
from random import Random

import pytest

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
from tests.released.applying import Log, digests
from tests.released.programs import RELEASES, released
from tests.support.seeds import chosen_seeds

ENTRIES = 1_000
PARTITIONS = 8


@pytest.mark.external
@pytest.mark.parametrize(
    ("version", "level"),
    [
        ("0.1.0", 1),
        ("0.2.0", 1),
        ("0.2.0", 2),
        ("0.3.0", 2),
        ("0.3.0", 3),
        ("0.4.0", 3),
        ("0.4.0", 4),
        ("0.5.0", 4),
        ("0.6.0", 4),
        ("0.6.0", 5),
        ("0.7.0", 5),
        ("0.8.0", 5),
        ("0.9.0", 5),
        ("0.10.0", 5),
        ("0.11.0", 5),
        ("0.12.0", 5),
        ("0.13.0", 5),
    ],
)
@pytest.mark.seeded
@pytest.mark.parametrize("seed", chosen_seeds(2, new=2))
def test_a_released_state_machine_agrees_with_todays(seed: int, version: str, level: int) -> None:
    log = random_log(Random(seed), level)
    then = subprocess.run(
        released(RELEASES[version]).with_sdk("tests.released.applying"),
        input=pickle.dumps((log.first, [(int(kind), data) for kind, data in log.entries])),
        capture_output=True,
        check=False,
    )
    assert then.returncode == 0, then.stderr.decode()
    theirs, ours = then.stdout.decode().split("\n"), list(digests(log))
    assert len(theirs) == len(ours) == ENTRIES
    assert sum(before != after for before, after in pairwise(ours)) > ENTRIES // 2
    wrong = next((at for at in range(ENTRIES) if ours[at] != theirs[at]), None)
    assert wrong is None, f"entry {wrong} of seed {seed} makes another state: {log.entries[wrong]}"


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
