"""Clusters that are split twice under load, with origin, owner and worker frozen at each step."""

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
from tests.sim.reports import report
from tests.sim.run import run_seed
from tests.sim.splitting import STEPS, VICTIMS

SEEDS = range(SPLIT_SEEDS_FROM, SPLIT_SEEDS_FROM + 400)
SEEDS_MIN = 30
_ANCESTORS = Splits.ancestors


def only_its_own_lane(dividing: Dividing, lane: Lane) -> Lane | None:
    return dividing.lanes.get(lane.partition)


# Owner, attribute, replacement, and text from the error of the check that must detect it.
MUTANTS: dict[str, tuple[type, str, Callable[..., Any], str]] = {
    "children do not wait": (Dividing, "awaited_by", only_its_own_lane, "is delivered after"),
    "parked keys stay": (Ingress, "reroute", lambda *_: None, "wrong partition"),
    "only the parent is reported": (
        Splits,
        "ancestors",
        lambda *on: _ANCESTORS(*on)[:1],
        "unfenced",
    ),
}


@pytest.mark.slow
@pytest.mark.timeout(300)
def test_no_invariant_is_violated_by_a_pause_at_any_step_of_a_split() -> None:
    wanted = {f"split {step}: {victim}" for step, victim in product(STEPS, VICTIMS[:2])}
    counts: Counter[str] = Counter()
    for done, seed in enumerate(SEEDS, 1):
        result = run_seed(seed)
        assert not result.error, report(result)
        counts.update(result.counts)
        if done >= SEEDS_MIN and wanted <= counts.keys():
            return
    pytest.fail(f"never happened: {wanted - counts.keys()}")


@pytest.mark.slow
@pytest.mark.timeout(300)
@pytest.mark.parametrize("name", MUTANTS)
def test_the_simulator_detects_a_removed_split_guard(
    name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    owner, attribute, replacement, words = MUTANTS[name]
    monkeypatch.setattr(owner, attribute, replacement)
    assert any(words in run_seed(seed).error for seed in SEEDS)
