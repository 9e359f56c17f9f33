"""`timeouts.patience` and `placement.loadBy`, and the timeouts that the operator derives."""

from dataclasses import replace
from typing import Any

import pytest

from parti_operator.children import config_text, pod_spec_hash, pod_template
from parti_operator.plan.model.cluster_state import ClusterState
from parti_operator.plan.settings.member_facts import plan_policy
from parti_operator.plan.status.spec_warnings import spec_warnings
from parti_operator.spec import InvalidSpecError
from tests.parti_operator.children.sample_applications import HTTP, variables
from tests.parti_operator.defaults import cluster_spec
from tests.parti_operator.injection.reviews import injected, pod, running, settings
from tests.parti_operator.plan.observations import state

LONG = {"patience": "5m", "handover": "2m"}
PINNED = {"image": "example/parti-sidecar:0.15.0"}
PARKED, WORKER = "PARTI_PARKED_AGE_MS_MAX", "PARTI_WORKER_TIMEOUT_MS"
CHOSEN = {"timeouts": {"patience": "0s"}, "placement": {"loadBy": "time"}}


def raised(**spec: Any) -> dict[str, str]:
    """Return the sidecar's variables for parked messages and for HTTP requests."""
    sidecar = pod_template(cluster_spec(**spec))["spec"]["initContainers"][0]
    listed = [row["name"] for row in sidecar["env"]]
    assert len(listed) == len(set(listed))
    return {name: value for name, value in variables(sidecar).items() if name in {PARKED, WORKER}}


def test_patience_and_handover_determine_the_other_timeouts() -> None:
    cluster = cluster_spec(timeouts=LONG)
    assert "drain_ms: 425000\n" in config_text(cluster)
    assert pod_template(cluster)["spec"]["terminationGracePeriodSeconds"] == 555
    assert cluster.policy(3).move_deadline_ms == 125_000
    assert cluster.derived.stall_after_ms == 660_000
    assert raised(timeouts=LONG, http=HTTP) == {PARKED: "132000", WORKER: "120000"}
    assert settings(injected(running(timeouts=LONG), pod())).parked_age_ms_max == 132_000


def test_timeouts_that_the_user_sets_are_kept() -> None:
    assert cluster_spec(timeouts={**LONG, "drain": "3m"}).timeouts.drain_ms == 180_000
    own = {"env": [{"name": PARKED, "value": "7"}]}
    assert raised(timeouts=LONG, sidecar=own, http={**HTTP, "timeout": "1s"}) == {
        PARKED: "7",
        WORKER: "1000",
    }


def test_a_drain_beyond_the_limit_is_rejected() -> None:
    with pytest.raises(InvalidSpecError, match=r"spec\.timeouts\.drain"):
        cluster_spec(timeouts={"patience": "30m", "handover": "20m"})


def test_a_long_handover_alone_raises_only_the_parked_age() -> None:
    times = {"handover": "2m", "drain": "3m"}
    assert raised(timeouts=times, http=HTTP, sidecar=PINNED) == {PARKED: "132000"}
    assert raised(timeouts=times, http=HTTP) == {PARKED: "132000"}
    before, after = (
        cluster_spec(timeouts=each, sidecar=PINNED) for each in (times, {**times, **LONG})
    )
    assert pod_spec_hash(before) != pod_spec_hash(after)


def test_fields_of_the_policy_replace_no_pod() -> None:
    before, after = cluster_spec(), cluster_spec(**CHOSEN)
    assert pod_template(before) == pod_template(after)
    assert pod_spec_hash(before) == pod_spec_hash(after)


def reporting(spec: dict[str, Any], patience_ms: int | None, load_by: str | None) -> ClusterState:
    """Return a cluster whose leader reports these fields of its policy."""
    seen = state(spec=spec)
    assert seen.view is not None
    policy = replace(seen.view.policy, move_patience_ms=patience_ms, load_by=load_by)
    view = replace(seen.view, policy=policy)
    return ClusterState(replace(seen.observed, view=view), seen.now_ms)


@pytest.mark.parametrize(
    ("spec", "reported", "written"),
    [
        ({}, (5_000, "messages"), None),
        ({}, (0, "time"), (5_000, "messages")),
        (CHOSEN, (5_000, "messages"), (0, "time")),
        (CHOSEN, (0, "time"), None),
    ],
)
def test_the_policy_follows_the_spec(
    spec: dict[str, Any], reported: tuple[int, str], written: tuple[int, str] | None
) -> None:
    seen = reporting(spec, *reported)
    action = plan_policy(seen)
    assert (action and (action.policy.move_patience_ms, action.policy.load_by)) == written
    assert spec_warnings(seen) == []


def test_below_level_3_the_policy_is_left_alone() -> None:
    assert plan_policy(reporting(CHOSEN, None, None)) is None
