"""One pass: its two observations, the status that it always writes, and its failures."""

import asyncio
from collections.abc import Mapping
from dataclasses import replace
from typing import Any
from unittest.mock import AsyncMock

import pytest
from hypothesis import given
from hypothesis import strategies as st

from parti_operator.actions import ApplyChild, ClearAnnotation, EvictPod
from parti_operator.admin_client import SidecarsSeen
from parti_operator.kube.api import EVENT, PARTI_CLUSTER, SERVICE, Object
from parti_operator.kube.cache import Cache, ClusterKey
from parti_operator.metrics import Metrics
from parti_operator.names import EventReason
from parti_operator.observed import Observed
from parti_operator.plan.model.values import Event, Plan
from parti_operator.reconcile.act import Actor
from parti_operator.reconcile.cluster_ownership import ClusterOwnership, unsigned
from parti_operator.reconcile.events import Recorder
from parti_operator.reconcile.failpoints import Failpoints
from parti_operator.reconcile.fleet import Fleet
from parti_operator.reconcile.observe import Observer
from parti_operator.reconcile.queue import RequeueMs
from parti_operator.reconcile.reconciler import (
    CRD_AGAIN_MS,
    FAST_POLL_MS,
    FAST_POLL_WINDOW_MS,
    PassFailedError,
    Reconciler,
)
from parti_operator.reconcile.statuses import Statuses, _dropped, _merge_patch
from parti_operator.spec import InvalidSpecError
from parti_operator.spec.problems import Problem
from tests.parti_operator.defaults import SIDECAR_IMAGE, particluster
from tests.parti_operator.memory_kube import Call, MemoryKube, _merged
from tests.parti_operator.memory_sidecars import MemorySidecars
from tests.parti_operator.virtual_time import run_virtual

ORDERS = ClusterKey("shop", "orders")
_STATUS = {"phase": "Ready", "conditions": [{"type": "Ready", "status": "True"}]}
_OURS = {"operator": "parti/operator"}
_SERVICE: Object = {
    "apiVersion": "v1",
    "kind": "Service",
    "metadata": {"name": "orders", "namespace": "shop"},
    "spec": {},
}


class _Lease:
    remaining_ms = 10_000


class _Fixture:
    """A `Reconciler` whose planner returns the plan that the test sets."""

    def __init__(self) -> None:
        self.kube = MemoryKube()
        self.cache = Cache(lambda _: None)
        self.kube.feed(self.cache)
        self.metrics = Metrics()
        self.observations: list[Observed] = []
        self.lease = _Lease()
        self.plan = Plan((), _STATUS, (), 60_000)
        self.bug: Exception | None = None
        self.now_ms = 1_000
        sidecars = self.sidecars = MemorySidecars()
        observer = Observer(
            self.kube,
            self.cache,
            sidecars,
            Fleet(rolls_max=1, count=lambda: 1, wake=lambda _: None),
            sidecar_image=SIDECAR_IMAGE,
            reads_nodes=False,
            optional_kinds=frozenset,
        )
        actor = Actor(
            self.kube,
            sidecars,
            self.lease,
            failpoints=Failpoints(),
            count=lambda *_: None,
        )
        recorder = Recorder(
            self.kube,
            instance="op",
            clock_ms=lambda: 0,
            wall_ms=lambda: 0,
            dropped=lambda _: None,
        )
        self.statuses = Statuses(self.kube, observer, ClusterOwnership("parti/operator"))
        self.reconciler = Reconciler(
            self.statuses,
            observer,
            actor,
            recorder,
            self.metrics,
            make_plan=self._make_plan,
            refuse=_refuse,
            wall_ms=lambda: self.now_ms,
        )

    def _make_plan(self, observed: Observed, now_ms: int) -> Plan:
        if self.bug is not None:
            raise self.bug
        self.observations.append(observed)
        return self.plan

    def run(self, key: ClusterKey = ORDERS) -> RequeueMs:
        return run_virtual(self.reconciler.reconcile(key))

    def status(self) -> Mapping[str, Any] | None:
        found = self.kube.find(PARTI_CLUSTER, "shop", "orders")
        assert found is not None
        return unsigned(found.get("status") or {}) or None

    def reasons(self) -> list[str]:
        return sorted(event["reason"] for event in self.kube.all(EVENT))

    def passes(self, outcome: str) -> float:
        value = self.metrics.registry.get_sample_value(
            "parti_operator_reconciles_total", {"outcome": outcome}
        )
        return value or 0.0


def _refuse(resource: Mapping[str, Any], error: InvalidSpecError, now_ms: int) -> Plan:
    event = Event(EventReason.INVALID_SPEC, str(error), warning=True)
    return Plan((), {"phase": "Degraded"}, (event,), 60_000)


def _fixture() -> _Fixture:
    fixture = _Fixture()
    fixture.kube.put({**particluster(), "status": _OURS})
    return fixture


def test_a_plan_without_actions_costs_nothing_once_the_status_is_right() -> None:
    fixture = _fixture()
    fixture.run()
    assert fixture.status() == _STATUS
    requests = fixture.kube.requests()
    assert requests == 1
    fixture.run()
    assert fixture.kube.requests() == requests
    assert [observation.live for observation in fixture.observations] == [False, False]


def test_polling_is_faster_after_a_status_change() -> None:
    fixture = _fixture()
    assert fixture.run() == FAST_POLL_MS
    fixture.now_ms += FAST_POLL_WINDOW_MS - 1
    assert fixture.run() == FAST_POLL_MS
    fixture.now_ms += 1
    assert fixture.run() == 60_000
    fixture.plan = Plan((), {**_STATUS, "ready": "2/3"}, (), 60_000)
    assert fixture.run() == FAST_POLL_MS
    fixture.plan = replace(fixture.plan, requeue_after_ms=100)
    assert fixture.run() == 100


@pytest.mark.parametrize("needs_live_read", [True, False])
def test_a_plan_with_actions_is_made_again_from_live_reads(*, needs_live_read: bool) -> None:
    fixture = _fixture()
    actions = () if needs_live_read else (ApplyChild(_SERVICE),)
    fixture.plan = replace(fixture.plan, actions=actions, needs_live_read=needs_live_read)
    fixture.run()
    assert [observation.live for observation in fixture.observations] == [False, True]
    assert (fixture.kube.find(SERVICE, "shop", "orders") is not None) != needs_live_read


def test_a_cluster_that_is_gone_is_forgotten() -> None:
    fixture = _fixture()
    fixture.run()
    assert ORDERS in fixture.metrics.clusters
    fixture.kube.remove(PARTI_CLUSTER, "shop", "orders")
    assert fixture.run() is None
    assert fixture.metrics.clusters == {}
    assert fixture.statuses._written == {}


def test_a_cluster_deleted_between_the_observations_is_forgotten() -> None:
    fixture = _fixture()
    fixture.kube.unfeed(fixture.cache)
    fixture.kube.remove(PARTI_CLUSTER, "shop", "orders")
    fixture.plan = replace(fixture.plan, actions=(ApplyChild(_SERVICE),))
    assert fixture.run() is None
    assert fixture.kube.find(SERVICE, "shop", "orders") is None


def test_the_status_is_written_although_an_action_failed() -> None:
    fixture = _fixture()
    fixture.plan = replace(fixture.plan, actions=(ApplyChild(_SERVICE),))
    fixture.kube.fail("apply", "services", 500)
    with pytest.raises(PassFailedError):
        fixture.run()
    assert fixture.status() == _STATUS
    assert fixture.passes("failed") == 1
    assert fixture.reasons() == []


def test_only_the_first_conflict_on_the_status_is_retried_at_once() -> None:
    fixture = _fixture()

    def edit(_call: Call) -> None:
        labels = {"edit": str(fixture.kube.requests())}
        fixture.kube.edit(PARTI_CLUSTER, "shop", "orders", {"metadata": {"labels": labels}})

    for ready in ("1/3", "2/3"):
        fixture.plan = replace(fixture.plan, status={**_STATUS, "ready": ready})
        fixture.kube.rules.append(edit)
        assert fixture.run() == 0
        for _ in range(2):
            with pytest.raises(PassFailedError):
                fixture.run()
        fixture.kube.rules.clear()
        fixture.run()
        assert fixture.status() == fixture.plan.status


def test_a_permanent_failure_emits_an_event() -> None:
    fixture = _fixture()
    fixture.plan = replace(fixture.plan, actions=(ApplyChild(_SERVICE),))
    fixture.kube.fail("apply", "services", 403)
    with pytest.raises(PassFailedError):
        fixture.run()
    assert fixture.reasons() == ["ActionFailed"]


def test_an_eviction_that_must_wait_is_no_failure() -> None:
    fixture = _fixture()
    pod = fixture.kube.put({**_SERVICE, "kind": "Pod"})
    fixture.kube.evictions_allowed = False
    fixture.plan = replace(fixture.plan, actions=(EvictPod("orders", pod["metadata"]["uid"]),))
    assert fixture.run() == 5_000
    assert fixture.passes("failed") == 0


def test_the_plans_events_are_written() -> None:
    fixture = _fixture()
    fixture.plan = replace(fixture.plan, events=(Event(EventReason.SCALED, "5"),))
    fixture.run()
    assert fixture.reasons() == ["Scaled"]


@pytest.mark.parametrize("changed", [False, True])
def test_the_pass_that_clears_an_annotation_still_writes_status_and_events(
    *, changed: bool
) -> None:
    """The exception is a concurrent change of the PartiCluster after it was observed."""
    fixture = _fixture()
    order = {"metadata": {"annotations": {"order": "yes"}}}
    fixture.kube.edit(PARTI_CLUSTER, "shop", "orders", order)
    event = Event(EventReason.QUORUM_FORCED, "the order is dropped")
    fixture.plan = replace(
        fixture.plan, actions=(ClearAnnotation("order", "yes"),), events=(event,)
    )

    def change(call: Call) -> None:
        if (
            changed
            and fixture.observations
            and fixture.observations[-1].live
            and call.verb == "get"
        ):
            fixture.kube.edit(PARTI_CLUSTER, "shop", "orders", {"spec": {"replicas": 5}})

    fixture.kube.rules.append(change)
    fixture.run()
    assert fixture.reasons() == ([] if changed else ["QuorumForced"])
    assert fixture.status() == (None if changed else _STATUS)


def test_a_status_is_not_written_over_a_newer_version() -> None:
    fixture = _fixture()
    fixture.kube.unfeed(fixture.cache)
    fixture.kube.edit(PARTI_CLUSTER, "shop", "orders", {"spec": {"replicas": 5}})
    assert fixture.run() == 0
    assert fixture.status() is None


def _drop(fixture: _Fixture, field: str) -> None:
    """Make the API server drop a field of the status, as under an older CRD."""
    merge = fixture.kube.merge

    async def dropping(*where: Any, subresource: str = "") -> Object:
        answer = await merge(*where, subresource=subresource)
        fixture.kube.edit(PARTI_CLUSTER, "shop", "orders", {"status": {field: None}})
        found = fixture.kube.find(PARTI_CLUSTER, "shop", "orders")
        assert found is not None
        return {**answer, "status": found["status"]}

    fixture.kube.merge = dropping  # type: ignore[method-assign,assignment]


def test_a_claim_that_the_crd_cannot_store_is_reported_and_retried_slowly(caplog) -> None:
    fixture = _Fixture()
    fixture.kube.put(particluster())
    _drop(fixture, "operator")
    assert [fixture.run(), fixture.run()] == [CRD_AGAIN_MS] * 2
    [event] = fixture.kube.all(EVENT)
    assert (event["reason"], "status.operator:" in event["message"]) == ("CrdOutdated", True)
    assert caplog.messages == ["status is incomplete"]
    del fixture.kube.merge  # the CRD is updated
    fixture.run()
    fixture.run()
    assert (fixture.status(), fixture.statuses.crd_warning(ORDERS)) == (_STATUS, "")


def test_dropped_fields_are_found_in_lists_and_a_deletion_is_none() -> None:
    sent = {"gone": None, "members": [{"name": "a", "new": 0}], "roll": {"new": {"a": 1}}}
    stored = {"members": [{"name": "a"}], "roll": {}, "other": 1}
    assert [*_dropped(sent, stored, "status")] == ["status.members[].new", "status.roll.new"]


def test_the_error_of_a_sidecar_is_observed_and_logged_once(caplog) -> None:
    caplog.set_level("INFO", "parti_operator.reconcile.observe")
    fixture = _fixture()
    fixture.sidecars.observe = AsyncMock(return_value=SidecarsSeen(errors={"orders-0": "late"}))
    fixture.plan = replace(fixture.plan, needs_live_read=True)
    fixture.run()
    fixture.run()
    assert [each.sidecar_errors for each in fixture.observations] == [{"orders-0": "late"}] * 4
    assert caplog.messages == ["sidecar does not answer"]


def test_fields_that_the_api_server_drops_are_not_rewritten() -> None:
    fixture = _fixture()
    _drop(fixture, "unknown")
    fixture.plan = replace(fixture.plan, status={**_STATUS, "unknown": "x"})
    for _ in range(3):
        fixture.run()
    assert fixture.kube.calls["merge", "particlusters"] == 1
    assert fixture.reasons() == ["CrdOutdated"]
    fixture.kube.edit(PARTI_CLUSTER, "shop", "orders", {"status": {"phase": "Faked"}})
    fixture.run()
    assert fixture.status() == _STATUS


def test_an_invalid_spec_is_reported() -> None:
    fixture = _Fixture()
    containers = [{"name": "parti-sidecar", "image": "x"}]
    resource = particluster(template={"spec": {"containers": containers}})
    fixture.kube.put({**resource, "status": _OURS})
    assert fixture.run() == 60_000
    assert fixture.status() == {"phase": "Degraded"}
    assert fixture.reasons() == ["InvalidSpec"]
    assert fixture.observations == []
    assert fixture.run() == 60_000
    assert fixture.kube.calls["merge", "particlusters"] == 1


@pytest.mark.parametrize(
    "bug", [RuntimeError("bug"), AssertionError(), InvalidSpecError([Problem("spec", "x")])]
)
def test_a_bug_ends_the_pass_and_nothing_else(bug: Exception) -> None:
    fixture = _fixture()
    fixture.bug = bug
    if isinstance(bug, InvalidSpecError):
        assert fixture.run() == 60_000
        return
    with pytest.raises(PassFailedError):
        fixture.run()
    assert fixture.passes("failed") == 1


def test_without_the_lease_a_pass_fails_before_it_does_anything() -> None:
    fixture = _fixture()
    fixture.lease.remaining_ms = 0
    fixture.plan = replace(fixture.plan, actions=(ApplyChild(_SERVICE),))
    with pytest.raises(PassFailedError):
        fixture.run()
    assert fixture.kube.calls["apply", "services"] == 0
    assert fixture.status() is None


def test_cluster_metrics_follow_the_status() -> None:
    fixture = _fixture()
    conditions = [
        {"type": "Ready", "status": "True"},
        {"type": "Degraded", "status": "True"},
        {"type": "QuorumHealthy", "status": "Unknown"},
    ]
    status = {
        "phase": "Scaling",
        "clusterID": "known",
        "conditions": conditions,
        "replicas": 5,
        "readyReplicas": 4,
        "partitions": {"total": 64, "unowned": 2, "moving": 3},
    }
    fixture.plan = replace(fixture.plan, status=status)
    fixture.run()
    reading = fixture.metrics.clusters[ORDERS]
    assert (reading.phase, reading.ready, reading.degraded, reading.quorum_healthy) == (
        "Scaling",
        True,
        True,
        False,
    )
    assert (reading.replicas, reading.ready_replicas) == (3, 4)  # desired, observed
    assert (reading.partitions_unowned, reading.partitions_moving) == (2, 3)
    text = fixture.metrics.text().decode()
    assert (
        'parti_operator_cluster_phase{cluster="orders",namespace="shop",phase="Scaling"} 1.0'
        in text
    )
    assert (
        'parti_operator_cluster_unowned_partitions{cluster="orders",namespace="shop"} 2.0' in text
    )


def test_a_cluster_that_cannot_bootstrap_has_not_lost_its_quorum() -> None:
    """A name conflict or an invalid spec must not fire the critical alert."""
    fixture = _fixture()
    conditions = [{"type": "QuorumHealthy", "status": "Unknown"}]
    fixture.plan = replace(fixture.plan, status={"phase": "Degraded", "conditions": conditions})
    fixture.run()
    assert fixture.metrics.clusters[ORDERS].quorum_healthy


def test_cluster_metrics_follow_the_status_while_an_action_fails() -> None:
    fixture = _fixture()
    fixture.kube.fail("apply", "services", 403, times=2)
    fixture.plan = replace(fixture.plan, actions=(ApplyChild(_SERVICE),))
    with pytest.raises(PassFailedError):
        fixture.run()
    first = fixture.metrics.clusters[ORDERS]
    assert (first.ready, first.last_success_s) == (True, 1.0), "since the operator began"
    fixture.plan = replace(fixture.plan, actions=())
    fixture.now_ms += 2_000
    fixture.run()
    fixture.now_ms += 5_000
    lost = {**_STATUS, "conditions": [{"type": "Ready", "status": "False"}]}
    fixture.plan = replace(fixture.plan, actions=(ApplyChild(_SERVICE),), status=lost)
    with pytest.raises(PassFailedError):
        fixture.run()
    second = fixture.metrics.clusters[ORDERS]
    assert (second.ready, second.last_success_s) == (False, 3.0)


def test_a_cluster_whose_passes_all_fail_has_metrics() -> None:
    """Without them, the alert on failing passes would have no series."""
    fixture = _fixture()
    fixture.kube.fail("list", "persistentvolumeclaims", 403)
    fixture.plan = replace(fixture.plan, actions=(ApplyChild(_SERVICE),))
    with pytest.raises(PassFailedError):
        fixture.run()
    reading = fixture.metrics.clusters[ORDERS]
    assert (reading.last_success_s, reading.phase) == (1.0, "Pending")


def test_a_namespace_writes_the_status_of_one_large_resource_at_a_time() -> None:
    fixture, ended_s = _fixture(), {}
    large, small = {"items": b"[]"}, {"items": []}
    specs = {("a", "1"): large, ("a", "2"): large, ("a", "3"): small, ("b", "1"): large}

    async def slow_merge(_kind, namespace, name, patch, **_) -> Object:
        await asyncio.sleep(1)
        return {"metadata": {"namespace": namespace, "name": name, **patch["metadata"]}}

    async def write(key) -> None:
        began_s = asyncio.get_running_loop().time()
        resource = {"metadata": {"uid": "u", "resourceVersion": "1"}, "spec": specs[key]}
        await fixture.statuses.patch(ClusterKey(*key), resource, _STATUS)
        ended_s[key] = round(asyncio.get_running_loop().time() - began_s)

    async def write_all() -> None:
        await asyncio.gather(*map(write, specs))

    fixture.kube.merge = slow_merge
    run_virtual(write_all())
    assert [ended_s[key] for key in specs] == [1, 2, 1, 1]


_Values = st.recursive(
    st.integers() | st.text(max_size=3),
    lambda inner: st.lists(inner, max_size=2) | st.dictionaries(st.sampled_from("abcd"), inner),
    max_leaves=12,
)
_Objects = st.dictionaries(st.sampled_from("abcd"), _Values)


@pytest.mark.slow
@given(before=_Objects, after=_Objects)
def test_a_merge_patch_turns_before_into_after(before: Object, after: Object) -> None:
    patch = _merge_patch(before, after)
    assert _merged(before, patch) == after
    assert (patch == {}) == (before == after)
