"""Placement by load fills a new member, isolates a hot partition and ignores a short spike."""

import pytest

from parti_shard.leader.load_meter import LOAD_WINDOW_MS, LoadMeter
from parti_shard.placement.strategies import Problem, place
from parti_shard.state_machine.policy import Strategy


def plan(owners, members, load, **options):
    capacity = dict.fromkeys(range(1, members + 1), 100)
    problem = Problem(list(range(len(owners))), owners, owners, capacity, load=load, **options)
    return place(Strategy.BALANCED, problem)


def spread(partitions, members):
    return [partition % members + 1 for partition in range(partitions)]


@pytest.mark.parametrize(("members", "partitions"), [(3, 64), (8, 64), (8, 256), (16, 1024)])
def test_a_new_member_gets_its_share_in_one_plan_and_nothing_else_moves(members, partitions):
    before, load = spread(partitions, members), [1000] * partitions
    after = plan(before, members + 1, load)
    assert after.count(members + 1) >= 0.95 * partitions / (members + 1)
    assert {new for old, new in zip(before, after, strict=True) if old != new} == {members + 1}
    assert plan(after, members + 1, load) == after


def test_relieving_a_member_stays_within_the_budget_of_one_plan():
    before = [1] * 120 + [partition % 9 + 2 for partition in range(180)]
    load = [1000] * 120 + [2500] * 180
    after = plan(before, 10, load)
    assert sum(old != new for old, new in zip(before, after, strict=True)) == 300 * 9 // 100


def test_a_hot_partition_ends_up_alone():
    owners, load = spread(64, 4), [100_000] + [1000] * 63
    for _ in range(5):
        owners = plan(owners, 4, load)
    assert owners.count(owners[0]) == 1
    assert owners[0] == 1


def test_cooling_partitions_are_skipped_and_others_move_instead():
    before, cooling = spread(64, 2), frozenset(range(32, 64))
    after = plan(before, 3, [1000] * 64, reluctant=cooling)
    assert after[32:] == before[32:]
    assert after.count(3) >= 20


def test_the_meter_is_exact_in_its_first_window_and_damps_a_spike():
    meter = LoadMeter()
    meter.begin(1, 0)
    loads = []
    for window, count in enumerate([100] * 30 + [1100], 1):
        meter.add([(0, count)])
        meter.close_window(window * LOAD_WINDOW_MS)
        loads += meter.loads
    assert loads[:30] == [100] * 30
    assert 200 < loads[30] < 220
