"""Owners that pause for nearly a lease beside slow calls, among older members and workers."""

import pytest

from tests.sim.plan import LAPSE_SEEDS
from tests.sim.reports import report
from tests.sim.run import run_seed

CASES = (
    "outcome: OK",
    "retry beside a running call",
    "lapse at an older owner",
    "fault: worker answers LEASE_EXPIRED",
)


@pytest.mark.slow
def test_order_holds_in_every_case_of_a_lapse() -> None:
    missing = set(CASES)
    for seed in LAPSE_SEEDS[:40]:
        result = run_seed(seed)
        assert not result.error, report(result)
        missing = {case for case in missing if not result.counts[case]}
        if not missing:
            break
    assert not missing
