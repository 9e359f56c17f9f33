"""Run the simulator on past failures and a range of seeds, and check that it detects mutants.

PARTI_SIM_CLUSTERS is the usual number of seeds. Seeds with long disruptions are passed over.
Each test's name shows its seeds.
"""

import os
import subprocess
import sys
from hashlib import blake2b
from itertools import count, islice

import pytest

from tests.sim.__main__ import corpus_seeds, run_many
from tests.sim.mutants import MUTANTS, SEEDS_TO_CATCH
from tests.sim.plan import MOVE_SEEDS_FROM, make_plan
from tests.sim.reports import report
from tests.sim.run import Result, run_seed
from tests.sim.timeline import S
from tests.support.seeds import chosen_seeds

CHOSEN = chosen_seeds(int(os.environ.get("PARTI_SIM_CLUSTERS") or 60), new=60, first=1)
SEEDS = len(CHOSEN)
# Higher seeds have special plans, which other files test.
FIRST_SEED = CHOSEN.start % MOVE_SEEDS_FROM
SEEDS_PER_BLOCK = 10  # a block is a test: enough work to be worth handing to another process
# Longer runs take twice the time and detect no more: a quarter of the seeds fail on a mutant, with
# 2 s of disruption as with 5. `python -m tests.sim` runs seeds of all lengths.
DISRUPTION_MAX_US = 2 * S
_FINGERPRINT = (
    "from tests.sim.test_sim import fingerprint; from tests.sim.run import run_seed;"
    "print(fingerprint(run_seed({seed})))"
)


def fingerprint(result: Result) -> str:
    text = f"{result.events} {sorted(result.counts.items())} {result.event_log}"
    return blake2b(text.encode(), digest_size=8).hexdigest()


@pytest.mark.slow_cases
@pytest.mark.parametrize("seed", corpus_seeds())
def test_a_seed_that_once_failed_passes(seed: int) -> None:
    result = run_seed(seed)
    assert not result.error, report(result)


def blocks_of_seeds() -> list[list[int]]:
    short = (s for s in count(FIRST_SEED) if make_plan(s).disruption_for_us <= DISRUPTION_MAX_US)
    seeds = list(islice(short, SEEDS))
    return [seeds[first : first + SEEDS_PER_BLOCK] for first in range(0, SEEDS, SEEDS_PER_BLOCK)]


@pytest.mark.slow
@pytest.mark.parametrize("seeds", blocks_of_seeds(), ids=lambda seeds: f"{seeds[0]}..{seeds[-1]}")
@pytest.mark.seeded
def test_nothing_is_violated(seeds: list[int]) -> None:
    for seed in seeds:
        result = run_seed(seed)
        assert not result.error, report(result)
        assert result.counts["outcome: OK"] > 0, f"seed {seed} serves nothing and proves nothing"


@pytest.mark.slow
@pytest.mark.parametrize("name", MUTANTS)
def test_the_simulator_detects_a_removed_guard(name: str) -> None:
    assert MUTANTS[name].is_detected(), f"{SEEDS_TO_CATCH} seeds see nothing wrong with {name}"


@pytest.mark.slow
def test_parallel_seeds_print_one_summary(capsys: pytest.CaptureFixture[str]) -> None:
    assert run_many([1, 2, 3], jobs=2) == 0
    output = capsys.readouterr().out
    assert "3 seeds" in output
    assert ", 0 failed" in output
    appended = next(line for line in output.splitlines() if line.startswith("APP_RESP"))
    assert int(appended.split()[3]) > 0, "only a leader hears of what was appended"
    assert appended.split()[1:3] == ["-", "-"]


@pytest.mark.slow
def test_a_seed_replays_exactly_in_another_process() -> None:
    """The processes use different hash seeds: nothing may depend on the order of a set."""
    fingerprints = {
        subprocess.run(
            [sys.executable, "-c", _FINGERPRINT.format(seed=20)],
            env={**os.environ, "PYTHONHASHSEED": hash_seed, "PYTHONPATH": ":".join(sys.path)},
            capture_output=True,
            text=True,
            check=True,
            timeout=60,
        ).stdout
        for hash_seed in ("1", "2")
    }
    assert len(fingerprints) == 1, fingerprints
