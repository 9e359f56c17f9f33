"""An action that the API server rejects permanently is shown in the status."""

from collections.abc import Mapping
from typing import Any

from parti_operator.plan import plan
from parti_operator.plan.status.refused_action import with_refused_action
from tests.parti_operator.plan.observations import NOW_MS, ago, dead, member, quiet

TEXT = "ApplyChild: Invalid (422): spec.template.spec.containers[0].volumeMounts[0]: not found"


def degraded(status: Mapping[str, Any]) -> Any:
    (row,) = (each for each in status["conditions"] if each["type"] == "Degraded")
    return row


def test_the_rejection_sets_degraded_with_its_message() -> None:
    wanted = plan(quiet(), NOW_MS).status
    status = with_refused_action(wanted, {}, TEXT, NOW_MS)
    row = degraded(status)
    assert (row["status"], row["reason"], row["message"]) == ("True", "ActionFailed", TEXT)
    assert status["phase"] == "Degraded"
    changed = {
        r["type"]: r["status"] for r in status["conditions"] if r not in wanted["conditions"]
    }
    assert changed == {"Degraded": "True", "Reconciling": "False", "Stalled": "True"}


def test_the_status_is_stable_while_the_rejection_lasts() -> None:
    first = with_refused_action(plan(quiet(), NOW_MS).status, {}, TEXT, NOW_MS)
    later = NOW_MS + 60_000
    wanted = plan(quiet(status=first), later).status
    assert degraded(wanted)["status"] == "False", "the plan cannot know"
    assert with_refused_action(wanted, first, TEXT, later) == first
    assert degraded(first)["lastTransitionTime"] == ago(0)


def test_other_problems_and_the_phase_of_a_change_are_kept() -> None:
    lost = {"memberID": f"{102:016x}", "lostSince": ago(3_600_000)}
    members = [member(0), member(1), dead(2)]
    before = {**plan(quiet(), NOW_MS).status, "members": [lost]}
    wanted = plan(quiet(members=members, status=before), NOW_MS).status
    message = degraded(with_refused_action(wanted, before, TEXT, NOW_MS))["message"]
    assert message.startswith(TEXT)
    assert "orders-2 has been silent" in message
    scaling = plan(quiet(spec={"replicas": 5}), NOW_MS).status
    assert with_refused_action(scaling, {}, TEXT, NOW_MS)["phase"] == "Scaling"


def test_a_long_message_is_truncated() -> None:
    status = with_refused_action(plan(quiet(), NOW_MS).status, {}, "x" * 40_000, NOW_MS)
    assert len(degraded(status)["message"]) <= 2_000
