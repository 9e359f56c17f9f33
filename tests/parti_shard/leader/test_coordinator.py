"""The coordinator, rule by rule, against a table that applies what it proposes."""

from typing import Any

from msgspec.structs import replace

from parti_shard.ids import Epoch, MemberId, PartitionId
from parti_shard.leader.coordinator import QUICK_MOVE_MS
from parti_shard.leader.explain import explain
from parti_shard.leases.lease import keeper_term_ms
from parti_shard.state_machine.commands import (
    Cause,
    DescribeMember,
    ExpireSession,
    Grant,
    Intent,
    Pin,
    Release,
    Revoke,
    SetIntent,
    SetPolicy,
)
from parti_shard.state_machine.policy import LoadBy
from tests.parti_shard.leader.scenes import POLICY, TIMES, Scene, settled


def test_the_first_ready_member_gets_everything_at_once_and_later_ones_their_share() -> None:
    scene = Scene()
    scene.renew(1, ready=False)
    assert scene.poll() == []
    scene.renew(1)
    grants = scene.poll()
    assert [type(c) for c in grants] == [Grant] * 4
    assert scene.poll() == [], "nothing is proposed twice"
    scene.apply(grants)
    scene.now_ms += 300
    scene.renew(2)
    assert scene.poll(after_ms=199) == []
    revokes = scene.poll(after_ms=1)
    assert [type(c) for c in revokes] == [Revoke] * 2
    assert all(isinstance(c, Revoke) and c.cause is Cause.REBALANCE for c in revokes)


def test_expiry_and_the_grants_that_follow_share_an_entry() -> None:
    scene = settled()
    scene.renew(2)
    scene.now_ms += keeper_term_ms(TIMES.ttl_ms) - 1
    scene.renew(1)
    assert not any(isinstance(c, ExpireSession) for c in scene.poll())
    scene.now_ms += 1
    (batch,) = scene.coordinator.poll(scene.now_ms)
    assert [type(c) for c in batch] == [ExpireSession, Grant, Grant]
    scene.apply(batch)
    assert scene.table.owner == [1, 1, 1, 1]


def test_a_drain_moves_everything_within_the_limit() -> None:
    scene = settled()
    drain: Any = SetIntent(2, Intent.DRAIN)  # type: ignore[arg-type]
    scene.apply([drain])
    first = scene.poll()
    assert [type(c) for c in first] == [Revoke] * 2
    assert all(isinstance(c, Revoke) and (c.target, c.cause) == (1, Cause.DRAIN) for c in first)
    scene.apply(first)
    assert scene.coordinator._quick_moves(0) == POLICY.moves_in_flight_max
    scene.renew(2, tuple((c.partition, c.expect_epoch) for c in first if isinstance(c, Revoke)))
    scene.settle()
    assert scene.table.owner == [1, 1, 1, 1]


def test_a_move_that_waits_for_a_slow_handler_does_not_hold_up_the_others() -> None:
    scene = settled(partitions=8)
    drain: Any = SetIntent(2, Intent.DRAIN)  # type: ignore[arg-type]
    scene.apply([drain])
    scene.apply(scene.poll())
    assert scene.poll(QUICK_MOVE_MS - 1) == []
    assert [type(c) for c in scene.poll(1)] == [Revoke] * 2


def test_the_last_members_release_at_once_without_a_successor() -> None:
    scene = settled()
    scene.renew(1, drain=True)
    scene.renew(2, drain=True)
    revokes = scene.poll()
    assert len(revokes) == 4
    scene.apply(revokes)
    for member in (1, 2):
        own = [p for p in range(4) if scene.table.owner[p] == member]
        scene.renew(member, tuple((p, scene.table.epoch[p]) for p in own), drain=True)
    releases = scene.poll()
    assert [type(c) for c in releases] == [Release] * 4
    scene.apply(releases)
    assert scene.poll() == []
    partition: Any = 0
    assert "a-1 is shutting down" in explain(scene.table, scene.coordinator, partition)


def test_a_replaced_worker_gets_a_new_epoch_on_the_same_member() -> None:
    scene = settled()
    partition = scene.table.owner.index(2)  # type: ignore[arg-type]
    epoch = scene.table.epoch[partition]
    scene.renew(2, ((partition, epoch),))
    (grant,) = scene.poll()
    assert isinstance(grant, Grant)
    assert (grant.member, grant.expect_epoch, grant.cause) == (2, epoch, Cause.WORKER_REPLACED)


def test_an_owner_that_applies_a_revoke_before_the_leader_is_not_granted_it_again() -> None:
    scene = Scene()
    scene.renew(1)
    scene.settle()
    scene.renew(2)
    revokes = scene.poll(after_ms=500)
    assert [type(c) for c in revokes] == [Revoke] * 2
    released = tuple((c.partition, c.expect_epoch) for c in revokes if isinstance(c, Revoke))
    scene.renew(1, released)
    assert scene.poll() == [], "the revokes are under way"
    scene.apply(revokes)
    grants = scene.poll()
    assert [(c.member, c.cause) for c in grants if isinstance(c, Grant)] == [
        (2, Cause.REBALANCE),
        (2, Cause.REBALANCE),
    ]


def test_an_abandoned_move_is_planned_again() -> None:
    scene = Scene()
    scene.renew(1)
    scene.settle()
    scene.renew(1, tuple((p, scene.table.epoch[p]) for p in range(4)))
    grants = scene.poll()
    assert {c.cause for c in grants if isinstance(c, Grant)} == {Cause.WORKER_REPLACED}
    scene.renew(2)
    assert scene.poll(after_ms=500) == [], "nothing is taken from a worker that is just replaced"
    scene.apply(grants)
    scene.settle(after_ms=500)
    assert sorted(scene.table.owner) == [1, 1, 2, 2]


def test_only_the_owners_session_can_release() -> None:
    scene = settled()
    partition = scene.table.owner.index(2)  # type: ignore[arg-type]
    scene.renew(1, ((partition, scene.table.epoch[partition]),))
    assert scene.poll() == []
    scene.renew(2, ((partition, scene.table.epoch[partition] - 1),))
    assert scene.poll() == []


def test_an_owner_that_does_not_release_loses_its_session() -> None:
    scene = settled()
    pinned: Any = Pin(scene.table.owner.index(2), 1)  # type: ignore[arg-type]
    scene.apply([pinned])
    (revoke,) = scene.poll()
    assert isinstance(revoke, Revoke)
    assert revoke.cause is Cause.MANUAL
    scene.apply([revoke])
    session = scene.table.members[2].session  # type: ignore[index]
    for _ in range((scene.table.policy.move_deadline_ms + scene.table.lease_ttl_ms) // 500):
        assert not scene.keeper.is_stopped(session)
        scene.now_ms += 500
        scene.renew(1)
        scene.renew(2)
        assert not any(isinstance(c, ExpireSession) for c in scene.poll())
    assert scene.keeper.is_stopped(session)
    assert scene.coordinator.stats.moves_overdue == 1
    scene.renew(1)
    scene.now_ms += 600
    scene.renew(1)
    assert any(isinstance(c, ExpireSession) for c in scene.poll(after_ms=500))


def test_partitions_of_an_ended_session_are_granted_at_once() -> None:
    scene = settled()
    scene.apply([ExpireSession(scene.table.members[2].session)])  # type: ignore[index]
    assert [type(c) for c in scene.poll()] == [Grant] * 2


def test_a_dropped_batch_is_proposed_again_and_the_dry_run_changes_nothing() -> None:
    scene = Scene()
    scene.renew(1)
    planned = scene.coordinator.plan()
    assert [(m.source, m.target) for m in planned] == [(0, 1)] * 4
    commands = scene.poll()
    scene.coordinator.dropped(commands)
    assert scene.poll() == commands
    scene.coordinator.lost_leadership()
    scene.coordinator.check_invariants()
    assert scene.poll() == []


def test_with_rebalancing_off_improvements_are_only_listed() -> None:
    scene = Scene(partitions=6)
    scene.apply([SetPolicy(replace(POLICY, rebalance=False))])
    scene.renew(1)
    scene.settle()
    scene.renew(2)
    assert scene.settle(after_ms=500) == []
    assert scene.coordinator.plan() == []
    waiting = scene.coordinator.waiting()
    assert [(m.source, m.target, m.cause) for m in waiting] == [(1, 2, Cause.REBALANCE)] * 3
    scene.apply([SetPolicy(POLICY)])
    assert scene.coordinator.waiting() == []


def test_a_new_leader_moves_nothing_for_the_load_before_it_has_measured_it() -> None:
    scene = Scene(partitions=6)
    scene.apply([SetPolicy(replace(POLICY, load_aware=True))])
    sessions = {member: record.session for member, record in scene.table.members.items()}
    owners: list[Any] = [1, 2, 2, 2, 2, 2]
    for partition, owner in enumerate(map(MemberId, owners)):
        grant = Grant(PartitionId(partition), Epoch(0), owner, sessions[owner], Cause.ORPHAN)
        scene.apply([grant])
    scene.coordinator.became_leader(0)
    revokes = []
    for _ in range(100):  # the first partition is as busy as all others together
        scene.renew(1, load=((0, 500),))
        scene.renew(2, load=tuple((partition, 100) for partition in range(1, 6)))
        revokes += scene.poll(200)
    assert revokes == []


def test_loads_of_different_measures_are_not_averaged() -> None:
    scene = settled()
    scene.apply([SetPolicy(replace(POLICY, load_aware=True))])
    for _ in range(51):
        scene.renew(1, load=((0, 1),))
        scene.renew(2)
        scene.settle(200)
    assert scene.coordinator._load.loads[0] > 0
    scene.apply([SetPolicy(replace(POLICY, load_aware=True, load_by=LoadBy.TIME))])
    assert (scene.coordinator._load.measured, scene.coordinator._load.loads[0]) == (False, 0)


def test_a_shorter_cooldown_counts_at_once() -> None:
    scene = Scene(partitions=6)
    scene.apply([SetPolicy(replace(POLICY, partition_cooldown_ms=3_600_000))])
    scene.renew(1)
    scene.settle()
    scene.renew(2)
    scene.settle(after_ms=300)
    assert scene.table.owner == [1, 1, 1, 2, 2, 2], "half of them have moved"
    short = SetPolicy(replace(POLICY, partition_cooldown_ms=500))
    scene.apply([short, DescribeMember(MemberId(1), "", 5)])
    for _ in range(5):
        scene.renew(1)
        scene.renew(2)
        scene.settle(after_ms=200)
    assert scene.table.owner.count(MemberId(1)) == 5


def test_reports_that_arrive_together_are_judged_once(monkeypatch) -> None:
    scene, judged = Scene(members=5, partitions=5), []
    standings = scene.coordinator._members
    reevaluate = standings.reevaluate
    monkeypatch.setattr(standings, "reevaluate", lambda at: judged.append(at) or reevaluate(at))
    for member in range(1, 6):
        scene.renew(member)
    scene.apply(scene.poll())
    assert len(judged) == 1
    assert sorted(scene.table.owner) == [1, 2, 3, 4, 5]
