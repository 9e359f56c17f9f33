"""Pods that cannot be created because of a quota, a webhook or a missing service account."""

import asyncio
from typing import Any

import pytest

from parti_operator.kube.api import EVENT, POD, STATEFUL_SET, Kind, KubeError, Object
from parti_operator.reconcile.pod_failures import refusals
from tests.parti_operator.rig import Rig

QUOTA = 'pods "orders-3" is forbidden: exceeded quota: team, requested: pods=1, used: pods=3'


def event(second: int, reason: str, message: str) -> Object:
    moment = f"2026-01-01T00:00:{second:02d}Z"
    return {"metadata": {}, "reason": reason, "message": message, "lastTimestamp": moment}


@pytest.mark.parametrize(
    ("message", "pod", "why"),
    [
        (f"create Pod orders-3 in StatefulSet orders failed error: {QUOTA}", "orders-3", QUOTA),
        (
            "create Claim parti-data-a-0 for Pod a-0 in StatefulSet a failed error: no room",
            "a-0",
            "no room",
        ),
    ],
)
def test_the_controllers_error_is_parsed_from_its_event(message: str, pod: str, why: str) -> None:
    [(name, problem)] = refusals([event(1, "FailedCreate", message)]).items()
    assert (name, problem.reason, problem.message) == (pod, "FailedCreate", why)


def test_only_the_latest_event_of_a_pod_counts() -> None:
    failed = event(1, "FailedCreate", "create Pod a-0 in StatefulSet a failed error: no")
    made = event(2, "SuccessfulCreate", "create Pod a-0 in StatefulSet a successful")
    assert refusals([made, failed]) == {}
    again = {**failed, "lastTimestamp": "2026-01-01T00:00:03Z"}
    assert list(refusals([again, made])) == ["a-0"]


@pytest.mark.parametrize(
    ("why", "is_awaited"),
    [(QUOTA, False), ('failed calling webhook "a"', True), ('serviceaccount "a" not found', True)],
)
def test_a_refusal_that_may_end_by_itself_is_awaited(why: str, *, is_awaited: bool) -> None:
    failed = event(9, "FailedCreate", f"create Pod a-0 in StatefulSet a failed error: {why}")
    [problem] = refusals([{**failed, "firstTimestamp": "noon"}]).values()
    assert problem.awaited_since == ("noon" if is_awaited else "")


def conditions(rig: Rig) -> dict[str, dict[str, Any]]:
    return {row["type"]: row for row in rig.status().get("conditions", ())}


def refuse(rig: Rig, message: str) -> None:
    """Reject the creation of orders-3 and write the StatefulSet controller's Event for it."""

    def admit(kind: Kind, object_: Object) -> None:
        if kind == POD and object_["metadata"]["name"] == "orders-3":
            [stateful_set] = rig.kube.all(STATEFUL_SET)
            if not any(each["reason"] == "FailedCreate" for each in rig.kube.all(EVENT)):
                rig.kube.put(
                    {
                        **event(1, "FailedCreate", message),
                        "apiVersion": "v1",
                        "kind": "Event",
                        "metadata": {"namespace": "shop", "name": "refusal"},
                        "involvedObject": {"uid": stateful_set["metadata"]["uid"]},
                    }
                )
            raise KubeError(403, "Forbidden", QUOTA)

    rig.kube.admission = admit


@pytest.mark.slow
def test_a_quota_error_degrades_the_cluster_with_its_message(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    rig = Rig()
    ensure = rig.harness._ensure_pod

    def ensure_or_not(*args: Any) -> None:
        try:
            ensure(*args)
        except KubeError:
            return

    monkeypatch.setattr(rig.harness, "_ensure_pod", ensure_or_not)

    async def script() -> None:
        run = await rig.operator()
        rig.create()
        await rig.until(lambda: rig.is_settled(3), "ready")
        asked = rig.kube.calls["list", "events"]
        assert asked == 0, "Events are read only when pods are missing"
        refuse(rig, f"create Pod orders-3 in StatefulSet orders failed error: {QUOTA}")
        rig.change(replicas=4)
        await rig.until(
            lambda: conditions(rig)["Degraded"]["reason"] == "FailedCreate", "reported", within_s=15
        )
        assert QUOTA in conditions(rig)["Degraded"]["message"]
        assert conditions(rig)["Ready"]["status"] == "True"
        await asyncio.sleep(60)
        assert rig.kube.calls["list", "events"] <= 8
        rig.kube.admission = lambda _kind, _object: None
        await rig.until(lambda: rig.is_settled(4), "scaled")
        assert conditions(rig)["Degraded"]["status"] == "False"
        await run.end()

    rig.play(script)
