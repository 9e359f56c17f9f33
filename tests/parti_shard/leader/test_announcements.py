"""How the leader announces moves, withdraws them, and ends their patience."""

from typing import Any

import pytest
from msgspec.structs import replace

from parti_shard.leader.coordinator import QUICK_MOVE_MS
from parti_shard.leader.explain import explain, explain_wait
from parti_shard.protocol.member_frames import Renew
from parti_shard.state_machine.commands import (
    Announce,
    Cause,
    Command,
    ExpireSession,
    Grant,
    Intent,
    Pin,
    Revoke,
    SetIntent,
    SetPolicy,
    Split,
)
from parti_shard.state_machine.history import Change
from parti_shard.state_machine.table import Phase, Table
from tests.parti_shard.leader.scenes import (
    EPOCH,
    PATIENT,
    A,
    B,
    C,
    P,
    Scene,
    draining,
    owned_by_a,
)

NONE: Any = 0


def after(scene: Scene, for_ms: int) -> list[Command]:
    """Let time pass while all members renew, and return the commands proposed meanwhile."""
    commands = scene.poll()
    for step_ms in (*[250] * (for_ms // 250), for_ms % 250):
        for member in scene.table.members:
            scene.renew(member)
        commands += scene.poll(step_ms)
    return commands


def test_an_announced_partition_stays_owned_and_is_granted_only_after_its_release() -> None:
    scene = draining()
    table = scene.table
    assert (table.phase[P], table.owner[P], table.target[P]) == (Phase.OWNED, A, B)
    assert after(scene, 9_000) == []
    assert scene.coordinator.plan() == []
    assert "move to a-2 is announced (drain)" in explain(table, scene.coordinator, P)
    assert "ends in 1.0 s" in explain_wait(scene.coordinator, P, "", scene.now_ms)
    session, index = table.session[P], table.applied_index
    renew = Renew(session, A, 999, 998, index, True, False, ((P, EPOCH),), (), ((P, 40),))
    scene.coordinator.renewal(renew, scene.now_ms)
    commands = scene.poll()
    assert commands == [Grant(P, EPOCH, B, table.members[B].session, Cause.DRAIN, 40)]
    scene.apply(commands)
    history = [(each.change, each.at_unix_ms) for each in table.history[P][-2:]]
    assert history == [(Change.REVOKED, scene.now_ms - 40), (Change.GRANTED, scene.now_ms)]


def test_the_partition_is_revoked_once_when_the_patience_is_over() -> None:
    scene = draining()
    assert after(scene, 9_999) == []
    assert after(scene, 1_000) == [Revoke(P, EPOCH, B, Cause.DRAIN)]


@pytest.mark.parametrize(("level", "patience_ms"), [(1, 5_000), (2, 5_000), (3, 0)])
def test_nothing_is_announced_below_level_3_or_without_patience(
    level: int, patience_ms: int
) -> None:
    scene = owned_by_a(level=level)
    scene.apply([SetPolicy(replace(PATIENT, move_patience_ms=patience_ms)), Pin(P, B)])
    assert scene.poll() == [Revoke(P, EPOCH, B, Cause.MANUAL)]


def test_a_split_and_a_move_without_a_target_are_not_announced() -> None:
    scene = owned_by_a()
    scene.apply([Split(2)])
    assert scene.poll() == [Revoke(P, EPOCH, A, Cause.SPLIT)]
    scene = owned_by_a()
    scene.apply([SetIntent(member, Intent.DRAIN) for member in (A, B, C)])
    assert scene.poll() == [Revoke(P, EPOCH, NONE, Cause.DRAIN)]


def test_a_split_leaves_an_announced_move_alone() -> None:
    scene = draining()
    scene.apply([Split(2)])
    assert scene.poll() == []


def test_a_drain_gets_another_target_without_new_patience() -> None:
    scene = draining()
    assert after(scene, 6_000) == []
    scene.apply([SetIntent(B, Intent.REMOVE), SetIntent(C, Intent.NONE)])
    commands = scene.poll()
    assert commands == [Announce(P, EPOCH, C, Cause.DRAIN)]
    scene.apply(commands)
    assert after(scene, 4_000) == [Revoke(P, EPOCH, C, Cause.DRAIN)]


def test_a_release_goes_to_another_member_if_the_target_has_left_meanwhile() -> None:
    scene = draining()
    scene.apply([SetIntent(B, Intent.REMOVE), SetIntent(C, Intent.NONE)])
    scene.renew(A, ((P, EPOCH),))
    assert scene.poll() == [Grant(P, EPOCH, C, scene.table.members[C].session, Cause.DRAIN)]


def test_the_removal_of_the_target_ends_its_announcements() -> None:
    table = draining().table
    assert table.apply(table.applied_index, 0, ExpireSession(table.members[B].session)).ok
    assert table.member_removed(table.applied_index, B).ok
    assert (table.target[P], table.announced) == (NONE, {})
    table.check_invariants()


@pytest.mark.parametrize(
    ("cause", "change"),
    [
        (SetIntent(A, Intent.DRAIN), SetIntent(A, Intent.NONE)),
        (Pin(P, B), Pin(P, NONE)),
        (Pin(P, B), Pin(P, A)),
        (Pin(P, B), SetIntent(B, Intent.DRAIN)),
    ],
)
def test_a_move_that_lost_its_reason_or_target_is_withdrawn(
    cause: Command, change: Command
) -> None:
    scene = owned_by_a()
    scene.apply([cause])
    scene.apply(scene.poll())
    scene.apply([change])
    (withdrawal,) = scene.poll()
    assert isinstance(withdrawal, Announce)
    scene.apply([withdrawal])
    assert (scene.table.target[P], scene.table.announced) == (NONE, {})
    assert after(scene, 11_000) == []


def test_a_new_leader_keeps_an_announcement_of_a_snapshot_and_ends_its_patience() -> None:
    scene = draining()
    copy = Table.empty()
    copy.restore(scene.table.snapshot())
    assert (copy.announced, copy.policy) == ({P: Cause.DRAIN}, PATIENT)
    scene.apply([SetIntent(A, Intent.NONE), Pin(P, B)])
    scene.coordinator.became_leader(scene.now_ms)
    assert scene.poll() == [], "no member has reported yet"
    assert after(scene, 10_000) == [Revoke(P, EPOCH, B, Cause.DRAIN)]


def test_moves_that_wait_for_long_calls_do_not_delay_further_announcements() -> None:
    scene = owned_by_a(partitions=4)
    scene.apply([SetIntent(A, Intent.DRAIN)])
    scene.apply(scene.poll())
    assert scene.poll(QUICK_MOVE_MS - 1) == []
    scene.apply(scene.poll(1))
    assert len(scene.table.announced) == scene.coordinator._quick_moves(0) == 4
