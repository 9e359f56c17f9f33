"""The table: each guard of each command, and what holds whatever is applied in whatever order."""

import random
from typing import Any

import pytest

from parti_shard.errors import MalformedFrameError
from parti_shard.state_machine.commands import (
    CloseSession,
    Command,
    DescribeMember,
    ExpireSession,
    Grant,
    Intent,
    Outcome,
    Pin,
    Rejection,
    SetIntent,
    SetPolicy,
)
from parti_shard.state_machine.policy import Policy
from parti_shard.state_machine.table import Phase, Table
from parti_shard.state_machine.table_codec import RollbackError
from tests.parti_shard.state_machine.random_commands import random_command
from tests.parti_shard.state_machine.table_steps import (
    do,
    grant,
    member,
    new_table,
    opening,
    owned_table,
    release,
    revoke,
)
from tests.support.seeds import chosen_seeds


def test_a_graceful_move_takes_a_revoke_and_a_grant() -> None:
    table = owned_table()
    assert do(table, revoke(0, 1, 2)).ok
    assert (table.phase[0], table.target[0], table.epoch[0]) == (Phase.REVOKING, 2, 1)
    assert do(table, grant(0, 1, 2, 2)).ok
    assert (table.phase[0], table.owner[0], table.epoch[0]) == (Phase.OWNED, 2, 2)
    assert table.target[0] == 0
    assert [c.change.label for c in table.history[0]] == ["granted", "revoked", "granted"]


REFUSED: list[tuple[Command, Rejection]] = [
    (grant(0, 0, 1, 1), Rejection.WRONG_EPOCH),
    (grant(0, 2, 1, 1), Rejection.WRONG_EPOCH),
    (grant(0, 1, 1, 2), Rejection.UNKNOWN_SESSION),
    (grant(0, 1, 2, 9), Rejection.UNKNOWN_SESSION),
    (grant(4, 0, 1, 1), Rejection.BAD_PARTITION),
    (revoke(0, 0, 2), Rejection.WRONG_EPOCH),
    (revoke(1, 0, 2), Rejection.WRONG_PHASE),
    (revoke(0, 1, 9), Rejection.UNKNOWN_MEMBER),
    (revoke(4, 0, 2), Rejection.BAD_PARTITION),
    (release(0, 0, 1), Rejection.WRONG_EPOCH),
    (release(0, 1, 2), Rejection.WRONG_SESSION),
    (release(1, 0, 0), Rejection.WRONG_PHASE),
    (release(4, 0, 0), Rejection.BAD_PARTITION),
    (opening(9, 0, 1), Rejection.UNKNOWN_MEMBER),
    (opening(1, 0, 99), Rejection.WRONG_SESSION),
    (opening(1, 1, 99, capacity=0), Rejection.BAD_CAPACITY),
    (CloseSession(9), Rejection.UNKNOWN_SESSION),  # type: ignore[arg-type]
    (ExpireSession(9), Rejection.UNKNOWN_SESSION),  # type: ignore[arg-type]
    (SetIntent(9, Intent.DRAIN), Rejection.UNKNOWN_MEMBER),  # type: ignore[arg-type]
    (DescribeMember(9, "z", 1), Rejection.UNKNOWN_MEMBER),  # type: ignore[arg-type]
    (Pin(0, 9), Rejection.UNKNOWN_MEMBER),  # type: ignore[arg-type]
    (Pin(4, 1), Rejection.BAD_PARTITION),  # type: ignore[arg-type]
    (SetPolicy(Policy(voters_max=2)), Rejection.BAD_POLICY),
]


@pytest.mark.parametrize(("command", "rejection"), REFUSED)
def test_a_command_that_does_not_fit_changes_nothing_and_is_counted(
    command: Command, rejection: Rejection
) -> None:
    table = owned_table()
    table.take_changed()
    before = table.snapshot()[9:]  # without version and applied index
    assert do(table, command).rejection is rejection
    assert table.snapshot()[9:] == before
    assert table.rejections[rejection] == 1
    assert table.take_changed() == []


def test_a_revoking_partition_is_not_revoked_again() -> None:
    table = owned_table()
    assert do(table, revoke(0, 1, 2)).ok
    assert do(table, revoke(0, 1, 1)).rejection is Rejection.WRONG_PHASE


def test_opening_again_with_the_same_nonce_gives_the_same_session() -> None:
    table = owned_table()
    assert do(table, opening(1, 0, 7)) == Outcome(value=1)
    assert table.owner[0] == 1


def test_a_late_repeat_of_an_opening_opens_no_second_session() -> None:
    table = owned_table()
    assert do(table, ExpireSession(1)).ok  # type: ignore[arg-type]
    assert do(table, opening(1, 0, 7)) == Outcome(Rejection.SESSION_OVER, 1)
    assert do(table, opening(1, 1, 17)) == Outcome(value=3)
    assert do(table, opening(1, 0, 7)) == Outcome(Rejection.WRONG_SESSION, 3)


def test_a_new_session_ends_the_one_it_names_and_frees_its_partitions() -> None:
    table = owned_table()
    assert do(table, opening(1, 1, 9)) == Outcome(value=3)
    assert (table.phase[0], table.owner[0], table.epoch[0]) == (Phase.FREE, 0, 1)
    assert table.last_owner(0) == 1  # type: ignore[arg-type]
    assert table.sessions == {2: 2, 3: 1}


def test_a_session_is_closed_only_when_it_owns_nothing() -> None:
    """Its member cannot know yet of a grant just before the close."""
    table = owned_table()
    closing = CloseSession(1)  # type: ignore[arg-type]
    assert do(table, closing).rejection is Rejection.OWNS_PARTITIONS
    assert do(table, revoke(0, 1, 2)).ok
    assert do(table, closing).rejection is Rejection.OWNS_PARTITIONS
    assert do(table, grant(0, 1, 2, 2)).ok
    assert do(table, closing) == Outcome(value=1)
    assert table.sessions == {2: 2}


def test_an_expired_session_frees_its_partitions_and_keeps_their_epochs() -> None:
    table = owned_table()
    table.take_changed()
    assert do(table, ExpireSession(1)).ok  # type: ignore[arg-type]
    assert (table.phase[0], table.session[0], table.epoch[0]) == (Phase.FREE, 0, 1)
    assert table.take_changed() == [0]
    assert do(table, grant(0, 0, 2, 2)).rejection is Rejection.WRONG_EPOCH
    assert do(table, grant(0, 1, 2, 2)).ok


def test_a_member_that_is_to_be_removed_opens_no_session() -> None:
    table = owned_table()
    assert do(table, SetIntent(1, Intent.REMOVE)).ok  # type: ignore[arg-type]
    assert do(table, opening(1, 1, 9)).rejection is Rejection.MEMBER_LEAVING


def test_a_member_is_taken_out_only_without_a_session() -> None:
    table = owned_table()
    assert do(table, Pin(1, 2)).ok  # type: ignore[arg-type]
    assert do(table, revoke(0, 1, 2)).ok
    index: Any = table.applied_index
    assert table.member_removed(index, 2).rejection is Rejection.SESSION_OPEN  # type: ignore[arg-type]
    assert do(table, CloseSession(2)).ok  # type: ignore[arg-type]
    index = table.applied_index
    assert table.member_removed(index, 2).ok  # type: ignore[arg-type]
    assert (table.pins, table.target[0]) == ({}, 0)
    table.check_invariants()


def test_adding_a_known_member_again_keeps_its_session() -> None:
    table = owned_table()
    table.member_added(table.applied_index, member(1))
    table.check_invariants()
    assert table.members[1].session == 1  # type: ignore[index]


@pytest.mark.slow_cases
@pytest.mark.seeded
@pytest.mark.parametrize("seed", chosen_seeds(25, new=25))
def test_any_order_with_repeats_keeps_the_invariants(seed: int) -> None:
    rng = random.Random(seed)
    table, twin = new_table(members=3), new_table(members=3)
    done: list[Command] = []
    for step in range(1, 400):
        command = rng.choice(done) if done and rng.random() < 0.3 else random_command(rng, table)
        done.append(command)
        before = list(table.epoch)
        table.apply(step, step * 10, command)  # type: ignore[arg-type]
        twin.apply(step, step * 10, command)  # type: ignore[arg-type]
        table.check_invariants()
        raised = [after - old for old, after in zip(before, table.epoch, strict=True)]
        assert min(raised) >= 0, (seed, step, command)
        assert sum(raised) <= 1, (seed, step, command)
        if sum(raised):
            assert isinstance(command, Grant), (seed, step, command)
        if step % 100 == 0:
            restored = Table.empty()
            restored.restore(table.snapshot())
            assert restored.digest() == table.digest() == twin.digest(), (seed, step)
            twin = restored
    # This checks the generator. Among new seeds, a few grant nothing.
    assert max(table.epoch) > 0 or seed not in range(25), "the test granted nothing"


def test_a_restored_table_marks_all_partitions_as_changed() -> None:
    table, other = owned_table(), Table.empty()
    owners = other.owner
    other.restore(table.snapshot())
    assert other.take_changed() == [0, 1, 2, 3]
    assert other.owner is owners, "readers may hold on to the lists"
    assert other.snapshot() == table.snapshot()


def test_a_snapshot_never_takes_a_table_back() -> None:
    table = owned_table()
    old = table.snapshot()
    assert do(table, revoke(0, 1, 0)).ok
    with pytest.raises(RollbackError, match="behind"):
        table.restore(old)
    fresh = new_table()
    fresh.advance(table.applied_index)
    with pytest.raises(RollbackError, match="epoch falls"):
        table.restore(fresh.snapshot())
    foreign = Table.initial("other", 4, Policy(), member(1))
    with pytest.raises(RollbackError, match="cluster"):
        table.restore(foreign.snapshot())
    namesake = Table.initial(table.cluster_id, table.partitions + 1, Policy(), member(1))
    with pytest.raises(RollbackError, match=f"{table.partitions + 1} partitions, this one with"):
        table.restore(namesake.snapshot())


def test_a_damaged_snapshot_is_refused_as_a_whole() -> None:
    whole = owned_table().snapshot()
    for cut in range(len(whole)):
        with pytest.raises(MalformedFrameError):
            Table.empty().restore(whole[:cut])
    with pytest.raises(MalformedFrameError):
        Table.empty().restore(whole + b"\0")
    for at in range(len(whole)):
        damaged = bytearray(whole)
        damaged[at] ^= 0x41
        table = Table.empty()
        try:
            table.restore(bytes(damaged))
        except MalformedFrameError:
            assert table.partitions == 0
        else:
            table.check_invariants()
