"""Clusters that are split twice under load, with origin, owner and worker frozen at each step."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from itertools import product
from typing import Any

import pytest

from parti_shard.origin.dividing import Dividing
from parti_shard.origin.lanes import Lane
from parti_shard.origin.validation import Ingress
from parti_shard.state_machine.splits import Splits
from tests.sim.plan import SPLIT_SEEDS_FROM
from tests.sim.run import run_seed
from tests.sim.splitting import STEPS, VICTIMS
from tests.sim.test_sim import told

SEEDS = range(SPLIT_SEEDS_FROM, SPLIT_SEEDS_FROM + 400)
SEEDS_MIN = 30
_ANCESTORS = Splits.ancestors


def only_its_own_lane(dividing: Dividing, lane: Lane) -> Lane | None:
    return dividing.lanes.get(lane.partition)


# What is replaced, by what, and the words of the check that has to notice.
SABOTAGES: dict[str, tuple[type, str, Callable[..., Any], str]] = {
    "children do not wait": (Dividing, "awaited_by", only_its_own_lane, "is delivered after"),
    "parked keys stay": (Ingress, "reroute", lambda *_: None, "wrong partition"),
    "only the parent is told": (Splits, "ancestors", lambda *on: _ANCESTORS(*on)[:1], "unfenced"),
}


@pytest.mark.timeout(300)
def test_nothing_is_violated_whoever_is_frozen_at_whichever_step() -> None:
    wanted = {f"split {step}: {victim}" for step, victim in product(STEPS, VICTIMS[:2])}
    counts: Counter[str] = Counter()
    for done, seed in enumerate(SEEDS, 1):
        result = run_seed(seed)
        assert not result.error, told(result)
        counts.update(result.counts)
        if done >= SEEDS_MIN and wanted <= counts.keys():
            return
    pytest.fail(f"never happened: {wanted - counts.keys()}")


@pytest.mark.timeout(300)
@pytest.mark.parametrize("name", SABOTAGES)
def test_a_guard_taken_away_is_noticed(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    owner, attribute, replacement, words = SABOTAGES[name]
    monkeypatch.setattr(owner, attribute, replacement)
    assert any(words in run_seed(seed).error for seed in SEEDS)
