"""The arithmetic of `make bench`."""

import itertools
import socket
import subprocess

import pytest

from tests.bench import report as reporting
from tests.bench.entities import beside_restate
from tests.bench.report import Report
from tests.bench.rounds import Plan, Run, alternate
from tests.bench.stats import Load, Ratio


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


@pytest.mark.parametrize(("rounds", "low", "high"), [(6, 1, 6), (9, 2, 8), (20, 6, 15)])
def test_the_interval_leaves_out_as_many_rounds_as_the_sign_test_allows(rounds, low, high):
    ratio = Ratio.of([(number, 1) for number in range(1, rounds + 1)])
    assert (ratio.low, ratio.high) == (low, high)


def measured(rates, limit_s):
    """Compare these rates with a steady peer; return the table and the order of the runs."""
    report, order, rates = Report(), [], itertools.chain(rates, itertools.repeat(100.0))
    ours = Run("a", lambda: order.append("a") or Load(next(rates), 1, 1, 30.0), "work")
    peer = Run("b", lambda: order.append("b") or Load(100.0, 1, 1, 60.0), "peer")
    alternate(Plan(6, 0, limit_s), report, 64, [ours], [peer])
    return report.text(), "".join(order)


def test_rounds_alternate_until_the_interval_is_narrow():
    assert measured([], 60)[1] == "abba" * 3
    assert "| 1.00 (1.00..1.00) | 30 / 60 | 9 |" in measured([50.0], 60)[0]


def test_a_row_that_runs_out_of_time_is_marked():
    assert "| 1.00 (0.50..1.00) | 30 / 60 | 6, wide |" in measured([50.0], 0)[0]


@pytest.mark.parametrize(("flags", "warned"), [("", True), ("--enable-optimizations", False)])
def test_an_interpreter_without_pgo_causes_a_warning(monkeypatch, flags, warned):
    monkeypatch.setattr(reporting, "MODULES", [])
    monkeypatch.setattr("sys.base_prefix", "/opt/python")
    monkeypatch.setattr("sysconfig.get_config_var", lambda _: flags)
    assert any("profile-guided" in text for text in reporting.warnings()) == warned


def test_restate_is_not_started_beside_another_interface(monkeypatch):
    monkeypatch.setattr(socket, "if_nameindex", lambda: [(1, "lo"), (2, "eth0")])
    monkeypatch.setattr(beside_restate, "program", pytest.fail)
    monkeypatch.setattr(subprocess, "Popen", None)
    with pytest.raises(PermissionError, match="eth0"), beside_restate.running_restate():
        pass


def test_restate_is_skipped_where_no_namespace_can_be_made(monkeypatch):
    monkeypatch.setattr(beside_restate, "UNSHARE", ["sh", "-c", "echo not permitted >&2; false"])
    monkeypatch.setattr(beside_restate, "program", pytest.fail)
    with pytest.raises(pytest.skip.Exception, match="not permitted"):
        beside_restate.measure(Plan(1, 0.1), Report())
