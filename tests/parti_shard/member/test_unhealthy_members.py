"""Whole members in virtual time, under generated histories of failing health checks.

Replay one seed with `PARTI_SEED=7`.
"""

import random

import pytest

from parti_proto import admin_pb2
from parti_shard.owner.health_failover import UNOWNED_MS, Failure, members_to_ask
from parti_sidecar.running.worker_health import peer_health, worker_health
from tests.parti_shard.member_harness import PARTITIONS, TTL_MS, A, B, C, D, E, Harness
from tests.support.seeds import chosen_seeds

pytestmark = pytest.mark.slow

STEP_MS = 250
FAILOVER_MS = 4_000
DOWN = Failure("database", "refused")
LATE = Failure("health check", "no answer in time")


class Cluster(Harness):
    """Plays the workers' checks and the driver. A member in `failing` fails its checks.

    The health function of a member in `late` does not answer. With `called`, calls arrive.
    """

    def __init__(self, *members):
        self.failing, self.took_ms = set(), dict.fromkeys(members, 1)
        self.late, self.called = set(), False
        self.unserved_ms = self.longest_unserved_ms = 0
        super().__init__(*members)
        self.play(10)
        assert self.settled()
        self.longest_unserved_ms = 0  # the first election does not count

    def attach(self, member):
        super().attach(member)
        health = self.up(member).router.health
        health.failover_ms = FAILOVER_MS
        health.worker_attached(self.nodes[member].worker, self.clock(member), has_checks=True)
        self.up(member).router.follow_health(self.clock(member))

    def play(self, seconds):
        for _ in range(round(seconds * 1000 / STEP_MS)):
            self.run(STEP_MS)
            self.unserved_ms = 0 if self.all_served() else self.unserved_ms + STEP_MS
            self.longest_unserved_ms = max(self.longest_unserved_ms, self.unserved_ms)
            for node in self.nodes.values():
                if node.worker is not None:
                    self._drive(node, self.clock(node.me))

    def _drive(self, node, now_ms):
        health, table = node.up.router.health, node.up.table
        if (self.now_ms // STEP_MS + node.me) % 4 == 0:
            failure = DOWN if node.me in self.failing else None
            report = (LATE, 1_000) if node.me in self.late else (failure, self.took_ms[node.me])
            health.reported(node.worker, *report, now_ms)
            if self.called and node.me in (owners := self.served_by()):
                self.send(node.me, owners.index(node.me))
        health.tick(now_ms, unowned=table.count_free() > 0)
        if health.should_ask(now_ms):
            health.answered([self._answer(each) for each in members_to_ask(table, node.me)], now_ms)
        if node.up.router.follow_health(now_ms):
            self.poll(node)

    def _answer(self, member):
        if self.nodes[member].worker is None:
            return None
        health = worker_health(self.up(member), self.clock(member))
        return peer_health(admin_pb2.Status(worker_health=health))

    def epochs(self):
        return list(self.up(self.leader).table.epoch)

    def given_up(self):
        return {m for m in self.nodes if self.up(m).router.health.given_up_for is not None}


@pytest.mark.parametrize("sick", [A, C], ids=["leader", "follower"])
def test_the_partitions_of_one_failing_member_move_and_come_back(sick):
    cluster = Cluster(A, B, C)
    cluster.failing = {sick}
    cluster.play(5.5)
    assert cluster.all_served()
    assert sick not in cluster.served_by()
    cluster.failing = set()
    cluster.play(9)
    assert sick not in cluster.served_by()
    cluster.play(4)
    assert cluster.served_by().count(sick) == PARTITIONS // 3


def test_a_failing_member_serves_again_when_the_others_have_lost_their_workers():
    cluster = Cluster(A, B, C)
    cluster.failing = {C}
    cluster.play(6)
    cluster.detach(A)
    cluster.detach(B)
    cluster.play(5 + (UNOWNED_MS + TTL_MS) / 1000)  # the workers' grace comes first
    assert cluster.served_by() == [C] * PARTITIONS
    before = cluster.epochs()
    cluster.play(15)
    assert cluster.epochs() == before


@pytest.mark.seeded
@pytest.mark.parametrize("seed", chosen_seeds(2, new=10))
def test_an_outage_for_all_moves_nothing_although_members_enter_and_leave_it_apart(seed):
    rng = random.Random(seed)
    cluster = Cluster(*(A, B, C, D, E)[: rng.choice((2, 3, 5))])
    before, members = cluster.epochs(), list(cluster.nodes)
    for _ in range(2):
        for member in rng.sample(members, len(members)):
            cluster.failing.add(member)
            cluster.play(rng.uniform(0, 2 / len(members)))
        cluster.play(rng.choice((1, 5, 20)))
        for member in rng.sample(members, len(members)):
            cluster.failing.remove(member)
            cluster.play(rng.uniform(0, 30 / len(members)))
        cluster.play(1)
    assert cluster.epochs() == before


@pytest.mark.seeded
@pytest.mark.parametrize("seed", chosen_seeds(1, new=10))
def test_a_hot_key_that_delays_checks_moves_nothing_but_a_check_that_hangs_does(seed):
    rng = random.Random(seed)
    cluster = Cluster(*(A, B, C, D, E)[: rng.choice((2, 3, 5))])
    before, owner = cluster.epochs(), rng.choice(cluster.served_by())
    cluster.called = True
    for _ in range(3):
        cluster.late = {owner}
        cluster.play(rng.uniform(3, 10))
        cluster.late = set()
        cluster.play(rng.choice((1, 1, 5)))
    assert cluster.epochs() == before
    cluster.late, cluster.called = {owner}, rng.random() < 0.5
    cluster.play(13 if cluster.called else 5.5)
    assert cluster.all_served()
    assert owner not in cluster.served_by()


@pytest.mark.seeded
@pytest.mark.parametrize("seed", chosen_seeds(1, new=10))
def test_members_that_restart_in_an_outage_for_all_get_their_shares(seed):
    rng = random.Random(seed)
    cluster = Cluster(*(A, B, C, D, E)[: rng.choice((3, 5))])
    members = list(cluster.nodes)
    cluster.failing = set(members)
    for member in rng.sample(members, rng.randint(1, len(members))):
        cluster.play(rng.choice((2, 8)))
        cluster.crash(member)
        cluster.play(rng.choice((0.5, 6)))
        cluster.start(member)
    cluster.play(20)
    shares = [cluster.served_by().count(member) for member in members]
    assert cluster.all_served()
    assert max(shares) - min(shares) <= 1


@pytest.mark.seeded
@pytest.mark.parametrize("seed", chosen_seeds(1, new=10))
def test_any_history_keeps_every_partition_owned_and_makes_few_moves(seed):
    rng = random.Random(seed)
    cluster = Cluster(*(A, B, C, D, E)[: rng.choice((2, 3, 3, 5))])
    before, members, began_ms = sum(cluster.epochs()), list(cluster.nodes), cluster.now_ms
    chances = {member: rng.choice((0.02, 0.1, 0.3)) for member in members}
    chances[rng.choice(members)] = 0.6
    while cluster.now_ms - began_ms < 100_000:
        cluster.failing = {member for member in members if rng.random() < chances[member]}
        cluster.took_ms = {member: 900 if rng.random() < 0.05 else 1 for member in members}
        cluster.late = {member for member in members if rng.random() < 0.1}
        cluster.called = rng.random() < 0.5
        for _ in range(rng.choice((1, 6, 6, 12, 20))):
            cluster.play(1)
            assert len(cluster.given_up()) <= len(members) // 2
    assert cluster.longest_unserved_ms <= STEP_MS
    failovers = [cluster.up(member).router.health.failovers for member in members]
    assert max(failovers) <= 4, "waits of 10, 20 and 40 s leave no time for a fifth"
    assert sum(cluster.epochs()) - before <= 2 * PARTITIONS * sum(failovers)
