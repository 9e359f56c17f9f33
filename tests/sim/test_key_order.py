"""Clusters whose workers have key order, so that keys pass each other's backlogs under faults."""

from collections import deque

import pytest

from parti_shard.messages.ordered_reads import OrderedReads
from parti_shard.origin.parking import Parking
from tests.sim.plan import KEY_SEEDS_FROM, SHARED_SEEDS
from tests.sim.reports import report
from tests.sim.run import run_seed

SEEDS = range(KEY_SEEDS_FROM, KEY_SEEDS_FROM + 12)


@pytest.mark.slow_cases
@pytest.mark.parametrize("seed", SEEDS)
def test_each_key_keeps_its_order_while_keys_pass_each_other(seed: int) -> None:
    result = run_seed(seed)
    assert not result.error, report(result)
    assert result.counts["outcome: OK"] > 0, f"seed {seed} serves nothing and proves nothing"


@pytest.mark.slow_cases
@pytest.mark.parametrize("seed", SHARED_SEEDS[:6])
def test_a_clients_reads_and_turns_keep_their_order(seed: int) -> None:
    result = run_seed(seed)
    assert not result.error, report(result)
    assert result.counts["outcome: OK"] > 0, f"seed {seed} serves nothing and proves nothing"


@pytest.mark.slow
def test_the_simulator_detects_a_turn_that_passes_its_clients_read(monkeypatch) -> None:
    monkeypatch.setattr(OrderedReads, "follows_reads", lambda _reads, _call: False)
    assert any("a later turn of its client" in run_seed(seed).error for seed in SHARED_SEEDS[:40])


def joined_newest_first(_parking, lane) -> None:
    if lane.by_key is not None:
        lane.parked, lane.by_key = deque(reversed(lane.by_key.take_all())), None


@pytest.mark.slow
def test_the_simulator_detects_keys_that_are_joined_in_the_wrong_order(monkeypatch) -> None:
    monkeypatch.setattr(Parking, "join_keys", joined_newest_first)
    # The router's own invariants would usually notice it before the check of the order does.
    monkeypatch.setattr("tests.sim.simulation.check_member", lambda _member, _now_ms: None)
    assert any("is delivered after" in run_seed(seed).error for seed in SEEDS)
