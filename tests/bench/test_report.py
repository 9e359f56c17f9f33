"""The arithmetic of `make bench`."""

from __future__ import annotations

from tests.bench.report import Report
from tests.bench.stats import Load


def test_a_ratio_is_the_median_of_the_rounds_ratios() -> None:
    report = Report()
    for ours, theirs in ((10_000.0, 5_000.0), (20_040.0, 40_000.0), (90_000.0, 30_000.0)):
        report.compare("log", 64, Load(ours, 1, 1), "other", Load(theirs, 1, 1))
    row = "| log, 64 in flight, per second | 20,000 | other: 30,000 | 2.00 (0.50..3.00) |"
    assert row in report.text()


def test_a_lone_call_is_compared_by_its_latency() -> None:
    report = Report()
    report.compare("log", 1, Load(1, 0.5, 9), "other", Load(1, 0.2, 9))
    assert "| log, 1 in flight, p50 in ms | 0.5 | other: 0.2 | 2.50 " in report.text()
