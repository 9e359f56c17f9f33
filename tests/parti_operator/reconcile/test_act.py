"""The calls that each action makes to Kubernetes and sidecars, and how failures are reported."""

import asyncio
from collections import Counter
from dataclasses import replace
from typing import Any
from unittest.mock import AsyncMock

import pytest

from parti_operator import names
from parti_operator.actions import (
    Action,
    ApplyChild,
    Bootstrap,
    ClearAnnotation,
    DeleteChild,
    DeleteClaim,
    DeletePod,
    EvictPod,
    GrowClaim,
    SetIntent,
    TransferLeader,
)
from parti_operator.admin_client import SidecarAction, SidecarError, SidecarsSeen
from parti_operator.kube.api import CLAIM, PARTI_CLUSTER, POD, SERVICE, KubeError, Object
from parti_operator.kube.leader_election import LeaseLostError
from parti_operator.observed import (
    ChildKey,
    ClusterView,
    Intent,
    Observed,
    PartitionCounts,
    PodSeen,
    SidecarSeen,
    SidecarState,
)
from parti_operator.reconcile.act import (
    EVICTION_AGAIN_MS,
    REPAIR_ATTEMPTS,
    ActionFailedError,
    Actor,
)
from parti_operator.reconcile.failpoints import Failpoints
from parti_operator.reconcile.observe import Observation
from parti_operator.spec import parse
from tests.parti_operator.defaults import SIDECAR_IMAGE, particluster
from tests.parti_operator.memory_kube import Call, MemoryKube
from tests.parti_operator.virtual_time import run_virtual


class _FakeSidecars:
    """Fake sidecars that record the actions sent to them, or fail, or never answer."""

    def __init__(self) -> None:
        self.received: list[tuple[str, SidecarAction]] = []
        self.error: SidecarError | None = None
        self.frozen = False

    async def observe(self, addresses: object) -> SidecarsSeen:
        return SidecarsSeen()

    async def carry_out(self, address: str, action: SidecarAction) -> None:
        if self.frozen:
            await asyncio.sleep(1_000_000)
        if self.error is not None:
            raise self.error
        self.received.append((address, action))


class _Permission:
    remaining_ms = 10_000


class _Fixture:
    """An `Actor` with fakes for all its dependencies."""

    def __init__(self, failpoint: str = "") -> None:
        self.kube = MemoryKube()
        self.sidecars = _FakeSidecars()
        self.permission = _Permission()
        self.crashes = 0
        self.is_planned = AsyncMock()
        self.counted: Counter[tuple[str, str]] = Counter()
        self.resource = self.kube.put(particluster())
        self.observation = Observation(
            self.resource, _observed(self.resource), {"orders-0": "10.0.0.1:5102"}
        )
        self.actor = Actor(
            self.kube,
            self.sidecars,
            self.permission,
            failpoints=Failpoints(failpoint, self._crash),
            count=lambda action, outcome: self.counted.update([(action, outcome)]),
        )

    def _crash(self) -> None:
        self.crashes += 1

    def do(self, *actions: Action) -> None:
        run_virtual(self.actor.carry_out(self.observation, actions, self.is_planned))

    def fails(self, action: Action) -> ActionFailedError:
        with pytest.raises(ActionFailedError) as failure:
            self.do(action)
        return failure.value


def _observed(resource: Object, **changes: Any) -> Observed:
    pod = PodSeen(name="orders-0", uid="pod-0", ordinal=0, revision="1")
    spec = parse(resource, SIDECAR_IMAGE)
    observed = Observed(
        cluster=spec,
        status={},
        annotations={},
        deleting=False,
        live=True,
        stateful_set=None,
        pods=(pod,),
        claims=(),
        children={},
        foreign=(),
        optional_kinds=frozenset(),
        nodes=None,
        sidecars={"orders-0": _sidecar(7)},
        view=ClusterView(
            cluster_id="c",
            incarnation=0,
            term=1,
            leader=7,
            config_index=1,
            policy=spec.policy(3),
            members=(),
            partitions=PartitionCounts(0, 0, 0, 0),
        ),
    )
    return replace(observed, **changes)


def _sidecar(member_id: int) -> SidecarSeen:
    return SidecarSeen(
        member_id=member_id,
        state=SidecarState.READY,
        cluster_id="c",
        incarnation=0,
        leader=7,
        term=1,
        commit_index=1,
        apply_lag=0,
        partitions_owned=0,
        version="0.15.0",
    )


def _service(**spec: Any) -> Object:
    return {
        "apiVersion": "v1",
        "kind": "Service",
        "metadata": {"name": "orders", "namespace": "shop"},
        "spec": spec,
    }


def _pod_object() -> Object:
    return {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": "orders-0", "namespace": "shop"},
        "spec": {},
    }


def test_a_new_child_is_created_and_an_owned_one_overwritten() -> None:
    fixture = _Fixture()
    fixture.do(ApplyChild(_service(selector={"a": "1"})))
    found = fixture.kube.edit(SERVICE, "shop", "orders", {"spec": {"selector": {"a": "edited"}}})
    children = {ChildKey("Service", "orders"): found}
    fixture.observation = replace(
        fixture.observation, observed=replace(fixture.observation.observed, children=children)
    )
    fixture.do(ApplyChild(_service(selector={"a": "1"})))
    again = fixture.kube.find(SERVICE, "shop", "orders")
    assert again is not None
    assert again["spec"] == {"selector": {"a": "1"}}


def test_a_child_that_another_client_just_created_is_not_taken_over() -> None:
    """The observation had no such child, so it is applied without force."""
    fixture = _Fixture()
    fixture.kube.put(_service(selector={"theirs": "x"}, clusterIP="None"))
    failure = fixture.fails(ApplyChild(_service(selector={"a": "1"}, clusterIP="")))
    assert not failure.is_permanent
    found = fixture.kube.find(SERVICE, "shop", "orders")
    assert found is not None
    assert found["spec"]["selector"] == {"theirs": "x"}


@pytest.mark.parametrize("uid_of", ["same", "other"])
def test_deletes_affect_only_the_planned_uid(uid_of: str) -> None:
    fixture = _Fixture()
    service = fixture.kube.put(_service())
    pod = fixture.kube.put(_pod_object())
    claim = fixture.kube.put({**_pod_object(), "kind": "PersistentVolumeClaim", "apiVersion": "v1"})

    def uid(object_: Object) -> str:
        return str(object_["metadata"]["uid"]) if uid_of == "same" else "other"

    fixture.do(
        DeleteChild("v1", "Service", "orders", uid(service)),
        DeletePod("orders-0", uid(pod), force=True),
        DeleteClaim("orders-0", uid(claim)),
    )
    gone = fixture.kube.find(SERVICE, "shop", "orders") is None
    forced = fixture.kube.find(POD, "shop", "orders-0") is None
    begun = fixture.kube.find(CLAIM, "shop", "orders-0")
    assert begun is not None
    assert gone == forced == ("deletionTimestamp" in begun["metadata"]) == (uid_of == "same")


def test_a_blocked_eviction_is_retried_after_a_fixed_delay() -> None:
    fixture = _Fixture()
    pod = fixture.kube.put(_pod_object())
    fixture.kube.evictions_allowed = False
    failure = fixture.fails(EvictPod("orders-0", pod["metadata"]["uid"]))
    assert failure.retry_after_ms == EVICTION_AGAIN_MS
    assert not failure.is_permanent
    fixture.kube.evictions_allowed = True
    fixture.do(EvictPod("orders-0", pod["metadata"]["uid"]))
    found = fixture.kube.find(POD, "shop", "orders-0")
    assert found is not None
    assert "deletionTimestamp" in found["metadata"]


def test_a_claim_is_resized_only_if_its_uid_matches() -> None:
    fixture = _Fixture()
    claim = fixture.kube.put(
        {
            "apiVersion": "v1",
            "kind": "PersistentVolumeClaim",
            "metadata": {"name": "d", "namespace": "shop"},
            "spec": {"resources": {"requests": {"storage": "1Gi"}}},
        }
    )
    fixture.fails(GrowClaim("d", "other", "2Gi"))
    fixture.do(GrowClaim("d", claim["metadata"]["uid"], "2Gi"))
    found = fixture.kube.find(CLAIM, "shop", "d")
    assert found is not None
    assert found["spec"]["resources"]["requests"]["storage"] == "2Gi"


@pytest.mark.parametrize(("value", "left"), [("yes", None), ("changed", "yes")])
def test_an_annotation_is_cleared_only_if_its_value_matches(value: str, left: str | None) -> None:
    fixture = _Fixture()
    key = names.SKIP_DRAIN_CHECK_ANNOTATION
    fixture.kube.edit(PARTI_CLUSTER, "shop", "orders", {"metadata": {"annotations": {key: "yes"}}})
    fixture.do(ClearAnnotation(key, value))
    found = fixture.kube.find(PARTI_CLUSTER, "shop", "orders")
    assert found is not None
    assert found["metadata"]["annotations"].get(key) == left


def test_cluster_actions_go_to_the_leaders_sidecar() -> None:
    fixture = _Fixture()
    action = SetIntent(9, Intent.DRAIN)
    fixture.do(action)
    assert fixture.sidecars.received == [("10.0.0.1:5102", action)]
    assert fixture.counted == {("SetIntent", "done"): 1}


def test_cluster_actions_fail_without_a_leader() -> None:
    fixture = _Fixture()
    fixture.observation = replace(
        fixture.observation, observed=_observed(fixture.resource, view=None)
    )
    failure = fixture.fails(TransferLeader(9))
    assert "no leader" in str(failure)
    fixture.observation = replace(
        fixture.observation,
        observed=_observed(fixture.resource, sidecars={"orders-0": _sidecar(8)}),
    )
    assert "leader's pod" in str(fixture.fails(TransferLeader(9)))


def _bootstrap(fixture: _Fixture, pod_uid: str) -> Bootstrap:
    policy = fixture.observation.observed.cluster.policy(3)
    return Bootstrap("orders-0", pod_uid, "c", 64, policy, 2_000)


def test_bootstrap_goes_only_to_the_pod_with_the_planned_uid() -> None:
    fixture = _Fixture()
    fixture.do(_bootstrap(fixture, "pod-0"))
    assert len(fixture.sidecars.received) == 1
    assert "was replaced" in str(fixture.fails(_bootstrap(fixture, "pod-0-earlier")))
    fixture.observation = replace(fixture.observation, addresses={})
    assert "no address" in str(fixture.fails(_bootstrap(fixture, "pod-0")))
    assert len(fixture.sidecars.received) == 1


def test_the_first_failure_ends_the_plan() -> None:
    fixture = _Fixture()
    fixture.sidecars.error = SidecarError("SetIntent", "CONFLICT", "moved on")
    with pytest.raises(ActionFailedError, match="CONFLICT"):
        fixture.do(ApplyChild(_service()), SetIntent(9, Intent.DRAIN), DeletePod("orders-0", "x"))
    assert fixture.counted == {("ApplyChild", "done"): 1, ("SetIntent", "failed"): 1}
    assert fixture.kube.calls["delete", "pods"] == 0


@pytest.mark.parametrize(
    ("status", "is_permanent"),
    [(403, True), (422, True), (404, False), (409, False), (429, False), (500, False), (0, False)],
)
def test_only_403_and_422_are_permanent_failures(status: int, *, is_permanent: bool) -> None:
    fixture = _Fixture()
    fixture.kube.fail("apply", "services", status)
    assert fixture.fails(ApplyChild(_service())).is_permanent is is_permanent


def test_a_429_is_a_failure_except_for_evictions() -> None:
    """If it were retried after Retry-After and counted as success, it would go unnoticed."""
    fixture = _Fixture()

    def busy(call: Call) -> None:
        raise KubeError(429, "TooManyRequests", "later", retry_after_ms=7_000)

    fixture.kube.rules.append(busy)
    assert fixture.fails(ApplyChild(_service())).retry_after_ms == 0


def test_without_the_lease_nothing_is_done() -> None:
    fixture = _Fixture()
    fixture.permission.remaining_ms = 0
    with pytest.raises(LeaseLostError):
        fixture.do(ApplyChild(_service()))
    assert fixture.kube.requests() == 0


@pytest.mark.parametrize(("lease_s", "ends_s"), [(3, 3), (33, 33), (999, 105)])
def test_no_action_outlives_the_lease(lease_s, ends_s) -> None:
    """Renewals keep 3 s of the Lease ahead, until it expires after `lease_s`."""
    fixture = _Fixture()
    fixture.sidecars.frozen = True
    fixture.permission.remaining_ms = 3_000

    async def main() -> float:
        loop = asyncio.get_running_loop()
        began_s = loop.time()
        loop.call_later(lease_s - 0.01, setattr, fixture.permission, "remaining_ms", 0)
        with pytest.raises(ActionFailedError):
            await fixture.actor.carry_out(
                fixture.observation, (SetIntent(9, Intent.DRAIN),), fixture.is_planned
            )
        return asyncio.get_running_loop().time() - began_s

    assert run_virtual(main()) == pytest.approx(ends_s, abs=0.1)


def test_running_a_plan_from_the_cache_is_a_bug() -> None:
    fixture = _Fixture()
    fixture.observation = replace(
        fixture.observation, observed=_observed(fixture.resource, live=False)
    )
    with pytest.raises(AssertionError, match="from the cache"):
        fixture.do(ApplyChild(_service()))


def test_failpoints_surround_every_action() -> None:
    fixture = _Fixture("after:ApplyChild#2")
    fixture.do(ApplyChild(_service()), ApplyChild(_service()), ApplyChild(_service()))
    assert fixture.crashes == 1


@pytest.mark.parametrize(
    "action",
    [
        EvictPod("a", "u"),
        DeletePod("a", "u"),
        DeleteClaim("a", "u"),
        DeleteChild("v1", "Service", "a", "u"),
    ],
)
def test_a_repeat_of_a_removal_asks_whether_it_is_still_planned(action, monkeypatch) -> None:
    async def late(*_, may_repeat, **__):
        await may_repeat()

    fixture = _Fixture()
    for verb in "delete", "evict":
        monkeypatch.setattr(fixture.kube, verb, late)
    fixture.do(action)
    fixture.is_planned.assert_awaited_once_with(action)


@pytest.mark.parametrize(
    ("change", "times", "patches", "is_repaired"),
    [
        ("status", 1, 2, True),
        ("status", REPAIR_ATTEMPTS, REPAIR_ATTEMPTS, False),
        ("spec", 1, 1, False),
        ("uid", 1, 1, False),
        ("refusal", 1, 1, False),
    ],
)
def test_a_repair_is_repeated_a_few_times_and_only_after_a_status_write(
    change, times, patches, is_repaired
) -> None:
    fixture, tried = _Fixture(), []
    kube, where = fixture.kube, (SERVICE, "shop", "orders")
    metadata = {"name": "orders", "namespace": "shop"}
    child = {"apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": {"type": "A"}}
    fixture.do(ApplyChild(child))
    kube.edit(*where, {"spec": {"added": "yes"}})
    merge = kube.merge

    async def merge_after_another_write(*arguments, **how):
        tried.append(arguments)
        if change == "refusal":
            raise KubeError(409, "Denied", "by a webhook", about_object=False)
        if len(tried) <= times and change == "status":
            kube.set_status(*where, {"writes": len(tried)})
        elif len(tried) <= times and change == "spec":
            kube.edit(*where, {"spec": {"type": "B"}})
        elif len(tried) <= times:
            spec = next(kube.all(SERVICE))["spec"]
            kube.remove(*where)
            kube.put({**child, "spec": spec})
            kube.edit(*where, {"spec": {"added": "yes"}})
        return await merge(*arguments, **how)

    kube.merge = merge_after_another_write
    if is_repaired:
        fixture.do(ApplyChild(child))
    else:
        assert "409" in str(fixture.fails(ApplyChild(child)))
    assert (len(tried), "added" not in next(kube.all(SERVICE))["spec"]) == (patches, is_repaired)
