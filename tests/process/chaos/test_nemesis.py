"""The links that each network fault affects, and the conditions that it sets."""

import asyncio
from typing import cast

import pytest

from tests.process.chaos import nemesis as nemesis_module
from tests.process.chaos.harness import ChaosHarness
from tests.process.chaos.load import Load
from tests.process.chaos.nemesis import CUT, Nemesis, condition_of
from tests.process.chaos.network import Pair
from tests.process.chaos.plan import Injection, Kind
from tests.process.chaos.ways import Condition

MEMBERS = ("a", "b", "c")
LATE_S = 0.1


class Cluster:
    def running(self) -> list[str]:
        return list(MEMBERS)


class Network:
    def heal(self) -> None:
        pass


class Harness:
    cluster = Cluster()
    network = Network()

    async def leader(self, _member: str) -> str:
        await asyncio.sleep(LATE_S)
        return "a"


async def unexpected_join(member: str) -> None:
    raise AssertionError(member)


def injection(kind: Kind, strength: int = 0) -> Injection:
    return Injection(kind, for_ms=1, rest_ms=1, victim=1, other=1, strength=strength)


def pairs(kind: Kind) -> set[Pair]:
    nemesis = Nemesis(cast("ChaosHarness", Harness()), cast("Load", None), unexpected_join)
    return set(nemesis.pairs(injection(kind)))


@pytest.mark.parametrize(
    ("kind", "touched"),
    [
        (Kind.CUT_ONE_WAY, {("b", "c")}),
        (Kind.CUT_PAIR, {("b", "c"), ("c", "b")}),
        (Kind.DEAF, {("a", "b"), ("c", "b")}),
        (Kind.MUTE, {("b", "a"), ("b", "c")}),
        (Kind.CUT_OFF, {("a", "b"), ("c", "b"), ("b", "a"), ("b", "c")}),
        (Kind.CUT_OFF_LEADER, {("a", "b"), ("c", "a"), ("b", "a"), ("a", "c")}),
        (Kind.DELAY, {(x, y) for x in MEMBERS for y in MEMBERS if x != y}),
    ],
)
def test_a_network_fault_affects_the_expected_links(kind: Kind, touched: set[Pair]) -> None:
    assert pairs(kind) == touched


def test_a_network_fault_sets_the_expected_condition() -> None:
    assert condition_of(injection(Kind.DELAY, 40)) == Condition(delay_ms=40)
    assert condition_of(injection(Kind.THROTTLE, 9_000)) == Condition(bytes_per_s=9_000)
    assert condition_of(injection(Kind.DEAF)) == CUT


async def test_no_fault_is_injected_after_the_run_is_over(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(
        nemesis_module, "injections", lambda _lane, _seed: iter([injection(Kind.RESET)])
    )
    nemesis = Nemesis(cast("ChaosHarness", Harness()), cast("Load", None), unexpected_join)
    await nemesis.inject_for(1, LATE_S / 2)  # ends during the leader lookup
    assert not nemesis.done
