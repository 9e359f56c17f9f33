"""Announced moves under slow handlers, with leader, owner and target failing at each step."""

from collections import Counter
from collections.abc import Callable
from itertools import product
from typing import Any

import pytest

from parti_shard.owner.quiet_moves import AnnouncedMove, QuietMoves
from tests.sim.moving import FAULTS, STEPS, VICTIMS
from tests.sim.plan import MOVE_SEEDS_FROM
from tests.sim.reports import report
from tests.sim.run import run_seed

SEEDS = range(MOVE_SEEDS_FROM, MOVE_SEEDS_FROM + 400)
SEEDS_MIN = 10
OUTCOMES = {"router moves_quiet", "router moves_impatient", "router pauses_abandoned"}
STRIKES = {f"move {at}: {victim} {fault}" for at, victim, fault in product(STEPS, VICTIMS, FAULTS)}
_ABANDON = QuietMoves._abandon


def resumed_newest_first(moves: QuietMoves, move: AnnouncedMove, now_ms: int) -> None:
    move.holding.queue.reverse()
    _ABANDON(moves, move, now_ms)


def reported_but_still_serving(moves: QuietMoves, move: AnnouncedMove, _now_ms: int) -> None:
    moves._forget(move)
    moves._revoke.__self__.released.append((move.holding.partition, move.epoch))  # type: ignore[attr-defined]


# Owner, attribute, replacement, and text from the error of the check that must detect it.
MUTANTS: dict[str, tuple[type, str, Callable[..., Any], str]] = {
    "a pause reorders": (QuietMoves, "_abandon", resumed_newest_first, "is delivered after"),
    "a release without a revoke": (
        QuietMoves,
        "_hand_over",
        reported_but_still_serving,
        "two owners",
    ),
}


@pytest.mark.slow
@pytest.mark.timeout(600)
@pytest.mark.parametrize(
    "wanted",
    [
        pytest.param(OUTCOMES, id="every outcome"),
        pytest.param(STRIKES, id="every fault at every step", marks=pytest.mark.long),
    ],
)
def test_no_invariant_is_violated_by_announced_moves_under_faults(wanted: set[str]) -> None:
    counts: Counter[str] = Counter()
    for done, seed in enumerate(SEEDS, 1):
        result = run_seed(seed)
        assert not result.error, report(result)
        counts += result.counts
        if done >= SEEDS_MIN and wanted <= counts.keys():
            return
    pytest.fail(f"never happened: {wanted - counts.keys()}")


@pytest.mark.slow
@pytest.mark.timeout(300)
@pytest.mark.parametrize("name", MUTANTS)
def test_the_simulator_detects_a_broken_announced_move(
    name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    owner, attribute, replacement, words = MUTANTS[name]
    monkeypatch.setattr(owner, attribute, replacement)
    assert any(words in run_seed(seed).error for seed in SEEDS)
