"""Numbers and settings at the command line, as people type and copy them."""

from __future__ import annotations

import sys

import click
import pytest

from parti_cli import main
from parti_cli.params.numbers import Seconds, Whole
from tests.parti_cli.conftest import Run
from tests.parti_cli.fakes import FakeCluster


@pytest.mark.parametrize(
    ("typed", "seconds"),
    [
        ("5", 5),
        ("1.500", 1.5),
        ("1,5", 1.5),
        ("0,1", 0.1),
        ("5 s", 5),
        ("500ms", 0.5),
        ("2 min", 120),
        ("24h", 86_400),
        ("7 days", 604_800),
        ("\u201c5\u201d", 5),
        ("1e2", 100),
    ],
)
def test_a_time_is_read(typed: str, seconds: float) -> None:
    assert Seconds(min=0).convert(typed, None, None) == seconds


def test_nan_is_no_time() -> None:
    with pytest.raises(click.BadParameter, match="not a time"):
        Seconds(min=1, max=2).convert("NaN", None, None)


@pytest.mark.parametrize(("typed", "number"), [("032", 32), ("10\u00a0000", 10_000), ("8.0", 8)])
def test_a_whole_number_is_read(typed: str, number: int) -> None:
    assert Whole(min=0).convert(typed, None, None) == number


@pytest.mark.parametrize(
    ("typed", "says"), [("1,000", "may mean 1000 or 1"), ("1.5", "not a valid"), ("many", "many")]
)
def test_what_is_no_whole_number_is_refused(typed: str, says: str) -> None:
    with pytest.raises(click.BadParameter, match=says):
        Whole(min=0).convert(typed, None, None)


def test_a_policy_is_set_in_words_of_people(run: Run, cluster: FakeCluster) -> None:
    set_as = ("Strategy=Balanced", "coalesce-quiet-ms=1.5 s", "rebalance = Off")
    assert run("policy", "set", *set_as).exit_code == 0
    policy = cluster.status.policy
    assert (policy.strategy, policy.coalesce_quiet_ms, policy.rebalance) == (
        "balanced",
        1_500,
        False,
    )
    assert "may mean 1000 or 1" in run("policy", "set", "voters_max=1,000").stderr


@pytest.mark.parametrize(
    "command", [("bootstrap", "--cluster-id"), ("member", "set", "m1", "--zone")]
)
def test_quotes_do_not_become_part_of_a_name_for_ever(run: Run, command: tuple[str, ...]) -> None:
    refused = run(*command, "\u201ca\u201d")
    assert refused.exit_code == 2
    assert "write a" in refused.stderr


def test_dashes_of_a_web_page_are_named(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(sys, "argv", ["parti", "members", "\u2014timeout", "5"])
    with pytest.raises(SystemExit) as ended:
        main.main()
    assert ended.value.code == 2
    assert "\u2014timeout begins with a dash of Word or a web page" in capsys.readouterr().err


@pytest.mark.parametrize("typed", ["inf", "9999999999"])
def test_an_endless_timeout_is_not_over_at_once(run: Run, typed: str) -> None:
    ended = run("members", "--timeout", typed)
    assert (ended.exit_code, ended.stderr) == (0, "")
