"""The cluster's level: at 1 nothing is written that version 0.1 does not know; it rises by one."""

from hashlib import blake2b

import pytest

from parti_kv import codec as kv_codec
from parti_kv.codec import encode_command
from parti_kv.store import KvStore
from parti_shard.errors import ClusterTooNewError, MalformedFrameError, PartiError, Reason
from parti_shard.ids import LogIndex, SessionId
from parti_shard.leases.lease import RenewRefusal
from parti_shard.levels import FIRST_LEVEL, LEVELS, NEWEST_LEVEL, LeveledEnum
from parti_shard.packing import known_at
from parti_shard.protocol import member_frames
from parti_shard.protocol.member_frames import Proposed, decode_frame, encode_frame
from parti_shard.state_machine import command_codec
from parti_shard.state_machine.cluster_machine import ClusterMachine, level_of_snapshot
from parti_shard.state_machine.command_codec import decode_batch, encode_batch, encode_member
from parti_shard.state_machine.commands import (
    Cause,
    Command,
    Intent,
    OpenSession,
    Outcome,
    Raise,
    Rejection,
)
from parti_shard.state_machine.policy import Policy
from parti_shard.state_machine.table import Table
from tests.parti_shard.state_machine.released_bytes import (
    COMMANDS,
    FOUNDER,
    FRAMES,
    KV_COMMANDS,
    ONE,
)

# Fingerprints of what version 0.1 makes of `released_bytes`, by its own encoders.
RELEASED = {
    "commands": "1311e408187fd29c",
    "store commands": "18e2fdd22b86f5b4",
    "frames": "3a23bea48937cd6f",
    "new member": "0167970d0cdf2740",
    "snapshot": "30a0df1b6295d061",
}
# How many values version 0.1 has of each enum that is written.
RELEASED_VALUES: dict[type[LeveledEnum], int] = {
    Cause: 8,
    Intent: 4,
    Rejection: 14,
    RenewRefusal: 5,
    Reason: 31,
}


class Cluster:
    """A table and a store, driven by one log."""

    def __init__(self) -> None:
        self.table = Table.initial("c", 16, Policy(), FOUNDER)
        self.store = KvStore()
        self.machine = ClusterMachine(self.table, self.store, 0)
        self.last = 0

    def do(self, command: Command) -> Outcome:
        self.last += 1
        batch = encode_batch(1_700_000_000_000, [command], self.table.level)
        (outcomes,) = self.machine.apply(LogIndex(self.last), [batch])
        assert isinstance(outcomes, list)
        outcome: Outcome = outcomes[0]
        return outcome


def test_at_level_1_every_byte_is_as_version_0_1_writes_it() -> None:
    cluster = Cluster()
    commands = encode_batch(1_700_000_000_000, COMMANDS, 1)
    store_commands = [encode_command(command, 1) for command in KV_COMMANDS]
    cluster.machine.apply(LogIndex(1), [commands, *store_commands])
    written = {
        "commands": commands,
        "store commands": b"".join(store_commands),
        "frames": b"".join(encode_frame(frame, 1) for frame in FRAMES),
        "new member": encode_member(FOUNDER, 1),
        "snapshot": cluster.machine.snapshot(),
    }
    found = {name: blake2b(data, digest_size=8).hexdigest() for name, data in written.items()}
    assert found == RELEASED


def test_nothing_new_is_marked_as_level_1() -> None:
    def first(encoders: dict[type, tuple[int, ...]], at: int) -> set[type]:
        return {kind for kind, entry in encoders.items() if entry[at] == FIRST_LEVEL}

    commands, frames = command_codec._ENCODERS, member_frames._ENCODERS
    assert first(commands, 0) - {Raise} == {type(command) for command in COMMANDS}  # type: ignore[arg-type]
    assert first(frames, 1) == {type(frame) for frame in FRAMES}  # type: ignore[arg-type]
    assert first(kv_codec._ENCODERS, 1) == {type(command) for command in KV_COMMANDS}  # type: ignore[arg-type]
    for kind, count in RELEASED_VALUES.items():
        assert sum(value.since == FIRST_LEVEL for value in kind) == count, kind


def test_every_level_has_a_version_and_lists_its_features() -> None:
    assert list(LEVELS) == list(range(FIRST_LEVEL, NEWEST_LEVEL + 1))
    assert all(level.version and level.brings for level in LEVELS.values())


def test_data_of_a_later_level_is_refused_by_the_encoder(monkeypatch: pytest.MonkeyPatch) -> None:
    value = Rejection.WRONG_LEVEL
    with pytest.raises(PartiError, match="needs level 2, the cluster is at level 1") as refused:
        known_at(1, value)
    assert refused.value.failure.reason is Reason.CONFLICT
    assert known_at(2, value) is value
    answer = Proposed(1, Reason.OK, value)
    with pytest.raises(PartiError, match=r"Rejection\.WRONG_LEVEL"):
        encode_frame(answer, 1)
    assert decode_frame(encode_frame(answer, 2)) == answer
    later = {Proposed: (5, 2, member_frames._encode_proposed)}
    monkeypatch.setattr(member_frames, "_ENCODERS", later)
    with pytest.raises(PartiError, match="Proposed needs level 2"):
        encode_frame(Proposed(1, Reason.OK), 1)
    monkeypatch.setitem(command_codec._ENCODERS, Raise, (2, command_codec._encode_raise))
    with pytest.raises(PartiError, match="Raise needs level 2"):
        encode_batch(0, [Raise(2)], 1)


def test_a_value_falls_back_to_one_that_the_level_knows() -> None:
    class Why(LeveledEnum):
        BUSY = 1
        RESTING = 2, 2, 1
        ASLEEP = 3, 3, 2

    assert [known_at(level, Why.ASLEEP) for level in (1, 2, 3)] == [
        Why.BUSY,
        Why.RESTING,
        Why.ASLEEP,
    ]


def test_every_reason_has_a_fallback_at_level_1() -> None:
    """Reasons are sent in replies, and a member must not crash because it has to send one."""
    for reason in Reason:
        assert known_at(FIRST_LEVEL, reason).since == FIRST_LEVEL


def test_a_field_is_written_from_its_level_on() -> None:
    opening = OpenSession(ONE, SessionId(0), 1, "one", "one:1", level=2)
    ((read_1,), (read_2,)) = (decode_batch(encode_batch(0, [opening], at))[1] for at in (1, 2))
    assert isinstance(read_1, OpenSession)
    assert read_1.level == 1
    assert read_2 == opening


def test_the_level_rises_by_one_and_never_falls() -> None:
    cluster = Cluster()
    assert cluster.table.level == 1
    assert cluster.do(Raise(2)).ok
    assert (cluster.table.level, cluster.store.level) == (2, 2)
    late = encode_batch(0, [Raise(2)], 1)  # from two leaders, or from a user and the leader
    assert cluster.machine.apply(LogIndex(2), [late]) == [[Outcome(Rejection.WRONG_LEVEL, 2)]]
    assert cluster.table.level == 2


def test_a_snapshot_records_its_level() -> None:
    cluster, other = Cluster(), Cluster()
    assert level_of_snapshot(cluster.machine.snapshot()) == 1
    assert level_of_snapshot(cluster.table.snapshot()) == 1
    cluster.do(Raise(2))
    data = cluster.machine.snapshot()
    assert level_of_snapshot(data) == 2
    other.machine.restore(LogIndex(1), data)
    assert (other.table.level, other.store.level) == (2, 2)
    assert other.machine.snapshot() == data


@pytest.mark.parametrize("at", [0, NEWEST_LEVEL + 1])
def test_an_unknown_level_is_refused_with_a_clear_error(at: int) -> None:
    batch = bytes((at,)) + encode_batch(0, [Raise(2)], 1)[1:]
    with pytest.raises(MalformedFrameError, match=f"level {at}, this program knows up to"):
        decode_batch(batch)


def test_no_session_is_opened_for_a_version_below_the_clusters_level() -> None:
    """It would exit at the first entry that it cannot read, stalling its partitions."""
    old, new = (OpenSession(ONE, SessionId(0), 1, "one", "one:1", level=at) for at in (1, 2))
    cluster = Cluster()
    cluster.do(Raise(2))
    assert cluster.do(old) == Outcome(Rejection.WRONG_LEVEL, 2)
    assert cluster.do(new).ok
    assert Cluster().do(old).ok


def test_a_version_below_the_new_level_fails_with_a_clear_error() -> None:
    cluster = Cluster()
    older = ClusterMachine(cluster.table, cluster.store, 0, newest_level=1)
    before = cluster.machine.snapshot()
    with pytest.raises(ClusterTooNewError, match="raised to level 2, this program knows up to 1"):
        older.apply(LogIndex(0), [encode_batch(0, [Raise(2)], 1)])
    assert cluster.machine.snapshot() == before
