"""The level rises when all members are present and have supported it for long enough."""

import pytest

from parti_shard.ids import NO_SESSION, LogIndex, MemberId
from parti_shard.leader.level_upgrade import PROPOSAL_DEADLINE_MS, Blocker, LevelUpgrade
from parti_shard.levels import NEWEST_LEVEL, OLDEST_LEVEL
from parti_shard.state_machine.commands import CloseSession, NewMember, OpenSession, Raise
from parti_shard.state_machine.policy import Policy
from parti_shard.state_machine.table import Table

A, B, C = MemberId(1), MemberId(2), MemberId(3)
HOUR_MS = 3_600_000
OLD = "runs an older program: run parti 0.15 or later there"
AWAY = "is away: start it, or remove it from the cluster"


@pytest.fixture
def table() -> Table:
    table = Table.initial("c", 4, Policy(), NewMember(A, "a", ""))
    for member, name in ((B, "b"), (C, "c")):
        table.member_added(LogIndex(0), NewMember(member, name, ""))
    for member in (A, B, C):
        table.apply(LogIndex(1), 0, OpenSession(member, NO_SESSION, 1, "abc"[member - 1], ""))
    return table


def leader(table: Table, *able: MemberId, after_ms: int = HOUR_MS) -> LevelUpgrade:
    level_upgrade = LevelUpgrade(A, table, 2, after_ms)
    for member in able:
        level_upgrade.record_level(member, 2)
    return level_upgrade


def proposed(level_upgrade: LevelUpgrade, now_ms: int) -> bool:
    return level_upgrade.poll(now_ms) == [[Raise(2)]]


def test_the_level_rises_when_all_have_supported_it_for_long_enough(table: Table) -> None:
    level_upgrade = leader(table, B, C)
    assert not proposed(level_upgrade, 1_000)
    assert level_upgrade.remaining_wait_ms(2_000) == HOUR_MS - 1_000
    assert not proposed(level_upgrade, 1_000 + HOUR_MS - 1)
    assert proposed(level_upgrade, 1_000 + HOUR_MS)
    assert not proposed(level_upgrade, 1_001 + HOUR_MS), "it is on its way"
    assert proposed(level_upgrade, 1_000 + HOUR_MS + PROPOSAL_DEADLINE_MS), "or was lost"


def test_an_old_version_blocks_the_level_and_restarts_the_wait(table: Table) -> None:
    level_upgrade = leader(table, B, C, after_ms=1_000)
    level_upgrade.poll(0)
    level_upgrade.record_level(C, 1)  # went back to the version before
    assert not proposed(level_upgrade, 5_000)
    assert level_upgrade.blockers() == [Blocker(C, OLD)]
    level_upgrade.record_level(C, 2)
    assert not proposed(level_upgrade, 5_500)
    assert proposed(level_upgrade, 6_000)


def test_an_absent_or_silent_member_blocks_the_level_without_restarting_the_wait(
    table: Table,
) -> None:
    level_upgrade = leader(table, B, after_ms=1_000)
    level_upgrade.poll(0)
    assert level_upgrade.blockers() == [Blocker(C, "has not announced its level yet")]
    assert not proposed(level_upgrade, 2_000)
    level_upgrade.record_level(C, 2)
    session = table.members[B].session
    table.apply(LogIndex(2), 0, CloseSession(session))
    assert level_upgrade.blockers() == [Blocker(B, AWAY)]
    assert not proposed(level_upgrade, 3_000)
    table.apply(LogIndex(3), 0, OpenSession(B, session, 2, "b", ""))
    assert proposed(level_upgrade, 3_200)


def test_a_new_leader_continues_the_wait(table: Table) -> None:
    before, after = leader(table, B, C), leader(table, A, B, C)
    before.poll(0)
    after.sync_from_leader(before.able_for_ms(HOUR_MS - 500), 70_000)
    assert not proposed(after, 70_400)
    assert proposed(after, 70_500)


def test_each_level_has_its_own_wait(table: Table) -> None:
    level_upgrade = LevelUpgrade(A, table, 3, 1_000)
    for member in (B, C):
        level_upgrade.record_level(member, 3)
    level_upgrade.poll(0)
    assert proposed(level_upgrade, 1_000)
    table.apply(LogIndex(2), 0, Raise(2))
    later_ms = 1_000 + PROPOSAL_DEADLINE_MS
    assert level_upgrade.poll(later_ms) == []
    assert level_upgrade.poll(later_ms + 1_000) == [[Raise(3)]]


def test_only_the_levels_above_the_oldest_have_a_wait(table: Table) -> None:
    newest = OLDEST_LEVEL + 1
    level_upgrade = LevelUpgrade(A, table, newest, HOUR_MS, OLDEST_LEVEL)
    level_upgrade.record_level(B, newest)
    assert level_upgrade.poll(0) == [], "a silent member still blocks it"
    level_upgrade.record_level(C, newest)
    for now_ms in range(1_000, 60_000, 1_000):
        for (command,) in level_upgrade.poll(now_ms):
            table.apply(LogIndex(now_ms), 0, command)
    assert table.level == OLDEST_LEVEL
    assert level_upgrade.poll(HOUR_MS) == []
    assert level_upgrade.poll(HOUR_MS + 60_000) == [[Raise(newest)]]


def test_a_program_proposes_no_level_that_it_does_not_know(table: Table) -> None:
    level_upgrade = LevelUpgrade(A, table, 1, 0)
    for member in (B, C):
        level_upgrade.record_level(member, NEWEST_LEVEL)
    assert level_upgrade.poll(0) == []
