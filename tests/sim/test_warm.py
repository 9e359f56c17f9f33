"""Clusters whose workers pass memory on and prepare: memory is never stale, under any fault."""

from collections import Counter
from collections.abc import Callable

import pytest

from parti_shard.owner import incoming_memory
from parti_shard.owner.memory import Memory
from tests.sim.plan import WARM_SEEDS_FROM
from tests.sim.reports import report
from tests.sim.run import run_seed

SEEDS = range(WARM_SEEDS_FROM, WARM_SEEDS_FROM + 1_000)
SEEDS_MIN = 12
WANTED = {
    "warm start",
    "prepare",
    "cold start: missing",
    "cold start: format",
    "memory dropped: failed",
}
_WHY_COLD = incoming_memory.why_cold


def overlooking(reason: str) -> Callable[[Memory, int, str], str]:
    """Return the rule for memory without the check that gives this reason."""

    def why_cold(memory: Memory, epoch: int, worker_format: str) -> str:
        found = _WHY_COLD(memory, epoch, worker_format)
        return "" if found == reason else found

    return why_cold


@pytest.mark.slow
@pytest.mark.timeout(300)
def test_no_worker_starts_with_stale_memory() -> None:
    counts: Counter[str] = Counter()
    for done, seed in enumerate(SEEDS, 1):
        result = run_seed(seed)
        assert not result.error, report(result)
        counts.update(result.counts)
        if done >= SEEDS_MIN and counts.keys() >= WANTED:
            return
    pytest.fail(f"never happened: {WANTED - counts.keys()}")


# The first seed of each is one that detected it; others follow, in case the code has changed since.
@pytest.mark.slow_cases
@pytest.mark.timeout(300)
@pytest.mark.parametrize(
    ("reason", "words", "seen_by"),
    [
        ("incomplete", "incomplete memory", 28),
        ("format", "memory of the format", 0),
    ],
)
def test_the_simulator_detects_a_removed_check_of_memory(
    reason: str, words: str, seen_by: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(incoming_memory, "why_cold", overlooking(reason))
    assert any(words in run_seed(seed).error for seed in (SEEDS[seen_by], *SEEDS))


@pytest.mark.slow
@pytest.mark.timeout(300)
def test_the_epoch_rule_alone_refuses_old_memory(monkeypatch: pytest.MonkeyPatch) -> None:
    """Members keep memory after its use here, because faults rarely leave old memory behind."""
    monkeypatch.setattr(incoming_memory.IncomingMemory, "_children", lambda *_: [-1])
    for seed in SEEDS:
        result = run_seed(seed)
        assert not result.error, report(result)
        if result.counts["cold start: stale"]:
            with monkeypatch.context() as patch:
                patch.setattr(incoming_memory, "why_cold", overlooking("stale"))
                if "stale memory" in run_seed(seed).error:
                    return
    pytest.fail("no seed detects the removed rule")
