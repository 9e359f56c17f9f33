"""Numbers and settings on the command line, in the spellings that users type and paste."""

import click
import pytest

from parti_cli.params.numbers import Seconds, Whole
from tests.parti_cli.conftest import Run
from tests.parti_cli.fakes import FakeCluster


@pytest.mark.parametrize(
    ("typed", "seconds"),
    [
        ("5", 5),
        ("1.500", 1.5),
        ("5 s", 5),
        ("500ms", 0.5),
        ("2 min", 120),
        ("24h", 86_400),
        ("7 days", 604_800),
        ("1e2", 100),
    ],
)
def test_a_time_is_read(typed: str, seconds: float) -> None:
    assert Seconds(min=0).convert(typed, None, None) == seconds


def test_nan_is_refused_as_a_time() -> None:
    with pytest.raises(click.BadParameter, match="not a time"):
        Seconds(min=1, max=2).convert("NaN", None, None)


@pytest.mark.parametrize(("typed", "number"), [("032", 32), ("10_000", 10_000), ("8.0", 8)])
def test_a_whole_number_is_read(typed: str, number: int) -> None:
    assert Whole(min=0).convert(typed, None, None) == number


@pytest.mark.parametrize(
    ("typed", "expected"),
    [("1,000", "1,000"), ("1.000", "1.000"), ("1.5", "not a valid"), ("many", "many")],
)
def test_an_ambiguous_or_invalid_whole_number_is_refused(typed: str, expected: str) -> None:
    with pytest.raises(click.BadParameter, match=expected):
        Whole(min=0).convert(typed, None, None)


def test_policy_set_accepts_any_case_spacing_and_units(run: Run, cluster: FakeCluster) -> None:
    set_as = ("Strategy=Balanced", "coalesce-quiet-ms=1.5 s", "rebalance = Off")
    assert run("policy", "set", *set_as).exit_code == 0
    policy = cluster.status.policy
    assert (policy.strategy, policy.coalesce_quiet_ms, policy.rebalance) == (
        "balanced",
        1_500,
        False,
    )
    assert "not '1,000'" in run("policy", "set", "voters_max=1,000").stderr


@pytest.mark.parametrize(
    "command", [("bootstrap", "--cluster-id"), ("member", "set", "m1", "--zone")]
)
def test_a_name_in_typographic_quotes_is_refused(run: Run, command: tuple[str, ...]) -> None:
    refused = run(*command, "\u201ca\u201d")
    assert refused.exit_code == 2
    assert "has quotes" in refused.stderr


@pytest.mark.parametrize("typed", ["inf", "9999999999"])
def test_a_huge_timeout_does_not_expire_immediately(run: Run, typed: str) -> None:
    ended = run("members", "--timeout", typed)
    assert (ended.exit_code, ended.stderr) == (0, "")
