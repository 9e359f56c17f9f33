"""A member that returns gets its former partitions, unless it keeps losing its lease."""

from collections import Counter
from random import Random
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from parti_shard.leader.coordinator import Coordinator
from parti_shard.leader.explain import explain
from parti_shard.levels import NEWEST_LEVEL
from parti_shard.placement.eligibility import Standing
from parti_shard.placement.flapping import FORGET_AFTER_MS, Flapping
from parti_shard.state_machine.commands import (
    DescribeMember,
    Intent,
    OpenSession,
    Pin,
    SetIntent,
    SetPolicy,
    Split,
)
from parti_shard.state_machine.policy import Policy
from parti_shard.state_machine.table import Table
from tests.parti_shard.leader.scenes import Scene

MEASURES = ["count", "weights", "few weights", "load"]


class Cluster(Scene):
    """A settled cluster whose members renew by themselves, unless they are silent."""

    def __init__(self, members=5, partitions=64, measure="count", seed=1, level=NEWEST_LEVEL):
        super().__init__(members, partitions)
        rng, share = Random(seed), 0.3 if measure == "few weights" else 1
        self.weights = [rng.randint(1, 20) * (rng.random() < share) for _ in range(partitions)]
        self.measure, self.silent = measure, set()
        self.table.level = level
        policy = Policy(move_patience_ms=0, partition_cooldown_ms=1_000)
        self.apply([SetPolicy(replace(policy, load_aware=measure == "load"))])
        self.change_leader()
        self.run(15_000)

    def change_leader(self):
        """Continue with a leader that knows only a snapshot of the table."""
        snapshot, self.table = self.table.snapshot(), Table.empty()
        self.table.restore(snapshot)
        self.table.take_changed()
        self.coordinator = Coordinator(self.table, self.keeper)
        self.coordinator.became_leader(self.now_ms)
        if "weights" in self.measure:
            items = SimpleNamespace(sums=self.weights, complete=True, step=lambda _: False)
            self.coordinator._items = items

    def run(self, duration_ms):
        for _ in range(duration_ms // 500):
            for member in self.table.members.keys() - self.silent:
                load = tuple((p, 10 * self.weights[p]) for p in self.owned(member))
                self.renew(member, load=load if self.measure == "load" else ())
            self.settle(500)

    def owned(self, member):
        return [partition for partition, owner in enumerate(self.table.owner) if owner == member]

    def lose(self, *members):
        self.silent.update(members)
        self.run(2_000)
        assert not any(map(self.owned, members))

    def bring_back(self, *members):
        for member in members:
            record = self.table.members[member]
            opening = OpenSession(member, record.last_session, self.now_ms, record.name, "x")
            self.apply([replace(opening, level=NEWEST_LEVEL)])
            self.silent.discard(member)

    def roll(self, *, cordons=False, changes_leader=False):
        """Drain the members as the operator does, and return the highest load, in shares."""
        outdated, updated, peak = list(self.table.members), [], 0
        weights = [1] * len(self.weights) if self.measure == "count" else self.weights
        while outdated:
            member = outdated.pop()
            if changes_leader:
                self.change_leader()
            held = [SetIntent(each, Intent.CORDON) for each in outdated if updated and cordons]
            lifted = [SetIntent(each, Intent.NONE) for each in updated]
            self.apply([*lifted, *held, SetIntent(member, Intent.DRAIN)])
            for _ in range(6):
                self.run(500)
                loads = (sum(weights[p] for p in self.owned(m)) for m in self.table.members)
                peak = max(peak, *loads)
            assert not self.owned(member)
            self.bring_back(member)
            updated.append(member)
        self.change_leader()
        self.apply([SetIntent(member, Intent.NONE)])
        self.run(15_000)
        return peak * len(updated) / sum(weights)

    def share_kept(self, before):
        return sum(a == b for a, b in zip(before, self.table.owner, strict=True)) / len(before)


@pytest.mark.parametrize("seed", range(3))
@pytest.mark.parametrize("measure", MEASURES)
def test_partitions_return_after_a_crash_and_a_change_of_leader(measure, seed):
    cluster = Cluster(measure=measure, seed=seed)
    before = list(cluster.table.owner)
    cluster.lose(seed + 1)
    cluster.change_leader()
    cluster.run(12_000)
    cluster.bring_back(seed + 1)
    cluster.run(3_000)
    assert cluster.share_kept(before) >= (1 if measure == "count" else 0.9)


@pytest.mark.slow_cases
@pytest.mark.parametrize("seed", range(3))
@pytest.mark.parametrize("measure", MEASURES)
@pytest.mark.parametrize("cordons", [False, True])
def test_partitions_return_after_a_roll_in_little_more_than_two_moves(measure, seed, cordons):
    cluster = Cluster(*((3, 64), (5, 64), (10, 128))[seed], measure=measure, seed=seed)
    before, epochs = list(cluster.table.owner), sum(cluster.table.epoch)
    cluster.roll(cordons=cordons)
    # Without cordons, a partition is placed again whenever its interim owner is drained. Where a
    # few partitions carry all the weight, balance then keeps more of them from returning.
    kept_min = 0.85 if measure == "few weights" and not cordons else 0.9
    assert cluster.share_kept(before) >= (1 if measure == "count" else kept_min)
    assert sum(cluster.table.epoch) - epochs <= 2.5 * len(before)


@pytest.mark.parametrize("measure", MEASURES)
def test_partitions_return_only_as_far_as_balance_allows_and_then_rest(measure):
    cluster = Cluster(members=2, measure=measure)
    cluster.lose(1)
    cluster.apply([DescribeMember(2, "", 7)])
    epochs = sum(cluster.table.epoch)
    cluster.bring_back(1)
    cluster.run(30_000)
    assert 0 < len(cluster.owned(1)) <= sum(cluster.table.epoch) - epochs < 28
    assert not cluster.coordinator.plan()


def test_a_cordoned_member_keeps_the_partitions_of_one_that_has_returned():
    cluster = Cluster(members=3)
    cluster.lose(1)
    held = cluster.owned(2)
    cluster.apply([SetIntent(2, Intent.CORDON)])
    cluster.bring_back(1)
    cluster.run(3_000)
    assert cluster.owned(2) == held


def test_a_partition_does_not_return_to_a_worker_that_could_not_start_it():
    cluster = Cluster(members=2, partitions=8)
    failing = cluster.owned(1)[0]
    cluster.renew(1, ((failing, cluster.table.epoch[failing]),), load=((failing, 0),))
    cluster.settle()
    cluster.run(3_000)
    assert cluster.table.owner[failing] == 2


def test_the_former_owner_is_inherited_in_a_split_and_forgotten_with_a_pin_or_a_removal():
    cluster = Cluster(members=3, partitions=3)
    table, [lost] = cluster.table, cluster.owned(1)
    cluster.lose(1)
    assert "former owner is a-1" in explain(table, cluster.coordinator, lost)
    cluster.weights *= 2
    cluster.apply([Split(6)])
    cluster.run(3_000)
    assert table.former == {lost: 1, lost + 3: 1}
    cluster.apply([Pin(lost, 5 - table.owner[lost])])
    cluster.run(500)
    assert table.former == {lost + 3: 1}
    table.member_removed(table.applied_index + 1, 1)
    assert not table.former


def test_no_former_owner_is_recorded_below_level_5_whose_snapshots_would_lose_it():
    cluster = Cluster(level=4)
    cluster.lose(1)
    assert not cluster.table.former


def test_a_flapping_member_waits_longer_each_time_and_explain_says_so():
    cluster = Cluster(members=3, partitions=6)
    own = cluster.owned(1)
    for wait_s in (0, 10, 20):
        cluster.lose(1)
        cluster.bring_back(1)
        if wait_s:
            cluster.run(wait_s * 1_000 - 500)
            assert not cluster.owned(1)
            text = explain(cluster.table, cluster.coordinator, own[0])
            assert "a-1 has lost its lease" in text
            assert f"{wait_s} s" in text
        cluster.run(1_500)
        assert cluster.owned(1) == own


def test_no_member_waits_if_most_have_lost_their_leases():
    cluster = Cluster(members=3, partitions=6)
    for _ in range(2):
        cluster.lose(1, 2)
        cluster.bring_back(1, 2)
        cluster.run(1_500)
        assert Counter(cluster.table.owner) == {1: 2, 2: 2, 3: 2}


def test_a_repeated_expiry_and_an_old_one_do_not_count():
    flapping, judged = Flapping(), dict.fromkeys((1, 2), (Standing.RECEIVES, ""))
    flapping.expired(1, session=7, now_ms=0)
    flapping.expired(1, session=7, now_ms=0)
    assert not flapping.reasons(judged)
    flapping.end_waits(FORGET_AFTER_MS)
    flapping.expired(1, session=8, now_ms=FORGET_AFTER_MS)
    assert not flapping.reasons(judged)


@pytest.mark.parametrize("changes_leader", [False, True])
@pytest.mark.parametrize("measure", ["count", "weights", "load"])
def test_the_other_members_share_the_load_throughout_a_roll(measure, changes_leader):
    """A new leader has not measured the load yet, and must not wait for that."""
    peak = Cluster(5, 100, measure).roll(changes_leader=changes_leader)
    assert peak <= 5 / 4 * (1 if measure == "count" else 1.15)


@pytest.mark.parametrize("other", [Intent.NONE, Intent.DRAIN, Intent.CORDON])
@pytest.mark.parametrize(
    ("policy", "returns"),
    [
        ({"partition_cooldown_ms": 0}, 3),
        ({"partition_cooldown_ms": 300_000}, 1),
        ({"coalesce_quiet_ms": 10_000, "coalesce_max_ms": 120_000}, 0),
    ],
    ids=["at once", "cooldown", "quiet time"],
)
def test_returns_to_a_crashing_application_obey_the_policy(policy, returns, other):
    """A member that someone has left drained is no sign of a roll."""
    cluster = Cluster(members=3, partitions=6)
    cluster.apply([SetIntent(3, other)])
    cluster.run(3_000)
    cluster.apply([SetPolicy(replace(cluster.table.policy, **policy))])
    returned, share = Counter(), len(cluster.owned(1))
    for _ in range(3):
        cluster.renew(1, ready=False)
        cluster.settle()
        assert not cluster.owned(1)
        cluster.run(3_000)
        returned.update(cluster.owned(1))
    assert max(returned.values(), default=0) == returns
    assert returns < 3 or returned.total() == 3 * share


@pytest.mark.parametrize("departures", ["drain drain", "stop stop", "loss drain", "loss stop"])
@pytest.mark.parametrize(
    "policy",
    [{"partition_cooldown_ms": 600_000}, {"coalesce_quiet_ms": 60_000, "coalesce_max_ms": 300_000}],
    ids=["cooldown", "quiet time"],
)
def test_only_returns_after_a_graceful_restart_ignore_the_policy(policy, departures):
    """The first pod of a release needs its calls at once, or its trial would show nothing."""
    cluster = Cluster(members=3, partitions=6)
    before = cluster.owned(1)
    cluster.apply([SetPolicy(replace(cluster.table.policy, **policy))])
    for departure in departures.split():
        if departure == "loss":
            cluster.lose(1)
        else:
            cluster.apply([SetIntent(1, Intent.DRAIN if departure == "drain" else Intent.NONE)])
            cluster.renew(1, drain=departure == "stop")
            cluster.settle()
        assert not cluster.owned(1)
        cluster.bring_back(1)
        cluster.apply([SetIntent(1, Intent.NONE)])
        cluster.renew(1, ready=False)  # its application is still starting
        cluster.settle()
        cluster.run(3_000)
        waits = departure == "loss" and "coalesce_quiet_ms" in policy
        assert cluster.owned(1) == ([] if waits else before), departure


def test_no_partition_returns_by_itself_with_manual_rebalancing():
    cluster = Cluster(members=3)
    cluster.apply([SetPolicy(replace(cluster.table.policy, rebalance=False))])
    cluster.lose(1)
    held = set(cluster.owned(2))
    cluster.bring_back(1)
    cluster.run(500)
    cluster.apply([SetIntent(3, Intent.DRAIN)])
    cluster.run(3_000)
    assert held <= set(cluster.owned(2))


def test_partitions_return_to_a_worker_that_was_back_before_they_had_left():
    cluster = Cluster(members=3, partitions=6)
    own = cluster.owned(1)
    cluster.renew(1, ready=False)
    cluster.apply(cluster.poll())
    cluster.renew(1)
    assert not cluster.poll()
    cluster.renew(1, tuple((partition, cluster.table.epoch[partition]) for partition in own))
    cluster.settle()
    assert not cluster.owned(1)
    cluster.run(3_000)
    assert cluster.owned(1) == own
