"""Of two operator installations in one namespace, one manages a cluster and one stands by."""

import asyncio
from typing import Any

import pytest

from parti_operator.kube.api import EVENT, STATEFUL_SET
from parti_operator.kube.cache import ClusterKey
from parti_operator.reconcile.cluster_ownership import (
    AGAIN_MS,
    ANSWER_MS,
    ClusterOwnership,
)
from tests.parti_operator.rig import Rig

ORDERS = ClusterKey("shop", "orders")
OTHER = {"name": "team/operator", "image": "example/parti-sidecar:2"}


def generation(rig: Rig) -> int:
    [stateful_set] = rig.kube.all(STATEFUL_SET)
    found: int = stateful_set["metadata"]["generation"]
    return found


def conflict_events(rig: Rig) -> list[str]:
    return [
        event["message"] for event in rig.kube.all(EVENT) if event["reason"] == "AnotherOperator"
    ]


@pytest.mark.slow
def test_the_second_operator_reports_the_conflict_and_stands_by() -> None:
    rig = Rig()

    async def script() -> None:
        first = await rig.operator()
        rig.create()
        await rig.until(lambda: rig.is_settled(3), "ready")
        before = generation(rig)
        second = await rig.operator(**OTHER)
        await asyncio.sleep(5)
        assert generation(rig) == before
        assert second.ownership.known
        await asyncio.sleep(60)
        assert generation(rig) == before
        assert second.ownership.known == {ORDERS: "parti/operator"}
        assert not first.ownership.known
        assert ORDERS not in second.metrics.clusters
        [text] = conflict_events(rig)
        assert "team/operator is standing by" in text
        rig.change(replicas=5)
        await rig.until(lambda: rig.is_settled(5), "scaled by the first")
        assert second.metrics.registry.get_sample_value(
            "parti_operator_actions_total", {"action": "ApplyChild", "outcome": "done"}
        ) in (None, 0)
        for run in (first, second):
            await run.end()

    rig.play(script)


@pytest.mark.slow
def test_only_one_of_two_operators_creates_a_new_cluster() -> None:
    rig = Rig()

    async def script() -> None:
        runs = [await rig.operator(), await rig.operator(**OTHER)]
        rig.create()
        await rig.until(lambda: rig.is_settled(3), "ready")
        await rig.until(lambda: any(run.ownership.known for run in runs), "noticed", within_s=5)
        assert sum(bool(run.ownership.known) for run in runs) == 1
        before = generation(rig)
        await asyncio.sleep(700)
        assert generation(rig) == before
        assert sum(bool(run.ownership.known) for run in runs) == 1
        for run in runs:
            await run.end()

    rig.play(script)


@pytest.mark.slow
def test_an_operator_that_was_moved_takes_its_clusters_over() -> None:
    rig = Rig()

    async def script() -> None:
        first = await rig.operator()
        rig.create()
        await rig.until(lambda: rig.is_settled(3), "ready")
        await first.end()
        second = await rig.operator(name="elsewhere/operator")
        rig.change(replicas=4)
        took_s = await rig.until(lambda: rig.is_settled(4), "scaled by the second")
        assert took_s > ANSWER_MS / 1000
        assert not second.ownership.known
        assert not conflict_events(rig)
        await second.end()

    rig.play(script)


@pytest.mark.slow
def test_an_operator_that_outlives_the_first_takes_over_later() -> None:
    rig = Rig()

    async def script() -> None:
        first = await rig.operator()
        rig.create()
        await rig.until(lambda: rig.is_settled(3), "ready")
        second = await rig.operator(**OTHER)
        await rig.until(lambda: bool(second.ownership.known), "noticed")
        await first.end()
        await rig.until(
            lambda: not second.ownership.known, "free", within_s=(AGAIN_MS + ANSWER_MS) / 1000 + 5
        )
        await rig.until(lambda: rig.status().get("operator") == "team/operator", "taken over")
        await second.end()

    rig.play(script)


# --- single decisions


def stand(ownership: ClusterOwnership, status: dict[str, Any], now_ms: int, uid: str = "a") -> Any:
    return ownership.standby(ORDERS, uid, status, now_ms)


def test_a_status_that_a_user_wiped_is_signed_again() -> None:
    ownership = ClusterOwnership("me")
    for now_ms in (0, 1_000):
        assert stand(ownership, {}, now_ms).write == {"operator": "me"}
        assert stand(ownership, {"operator": "me"}, now_ms + 100) is None


@pytest.mark.parametrize("uid", ["a", "b"])
def test_a_recreated_cluster_is_claimed_again(uid: str) -> None:
    ownership = ClusterOwnership("me")
    theirs = {"operator": "they"}
    assert stand(ownership, theirs, 0).write == {"claimedBy": "me"}
    again = stand(ownership, theirs, 1_000, uid)
    assert (again.other_operator, again.write) == (
        ("they", None) if uid == "a" else ("", {"claimedBy": "me"})
    )
