"""Cached and live observations give the same values, apart from the `live` flag."""

import asyncio
from dataclasses import replace

import pytest

from parti_operator import names
from parti_operator.kube.api import (
    CONFIG_MAP,
    NETWORK_POLICY,
    PARTI_CLUSTER,
    POD,
    SERVICE,
    STATEFUL_SET,
    KubeError,
    Object,
)
from parti_operator.kube.cache import ClusterKey
from parti_operator.observed import ChildKey
from parti_operator.reconcile.fleet import Fleet
from parti_operator.reconcile.observe import ANSWERS_AGE_MS_MAX, Observer
from tests.parti_operator.defaults import SIDECAR_IMAGE
from tests.parti_operator.rig import OperatorRun, Rig

ORDERS = ClusterKey("shop", "orders")


def _observer(rig: Rig, run: OperatorRun, *, reads_nodes: bool = True) -> Observer:
    return Observer(
        rig.kube,
        run.cache,
        rig.sidecars,
        Fleet(rolls_max=1, count=lambda: 1, wake=lambda _: None),
        sidecar_image=SIDECAR_IMAGE,
        reads_nodes=reads_nodes,
        optional_kinds=frozenset,
    )


async def _settled(rig: Rig) -> OperatorRun:
    """Create a ready cluster of three, then stop the operator but keep its cache updated."""
    run = await rig.operator()
    rig.create()
    await rig.until(lambda: rig.is_settled(3), "ready")
    await asyncio.sleep(10)
    await run.end()
    rig.kube.feed(run.cache)
    return run


@pytest.mark.slow
def test_cached_and_live_observations_agree() -> None:
    rig = Rig()

    async def main() -> None:
        observer = _observer(rig, await _settled(rig))
        cached = await observer.observe(ORDERS)
        assert cached is not None
        live = await observer.observe_live(ORDERS, cached)
        assert live is not None
        assert not cached.observed.live
        assert live.observed.live
        same = ("cluster", "status", "stateful_set", "pods", "claims", "sidecars", "view", "nodes")
        for field in same:
            assert getattr(live.observed, field) == getattr(cached.observed, field), field
        assert set(live.observed.children) == set(cached.observed.children)
        assert live.addresses == cached.addresses
        assert list(live.addresses) == ["orders-0", "orders-1", "orders-2"]
        assert live.observed.view is not None
        assert live.observed.nodes is not None
        assert len(live.observed.nodes) == 3

    rig.play(main)


@pytest.mark.slow
def test_nodes_are_none_without_permission() -> None:
    rig = Rig()

    async def main() -> None:
        observation = await _observer(rig, await _settled(rig), reads_nodes=False).observe(ORDERS)
        assert observation is not None
        assert observation.observed.nodes is None

    rig.play(main)


@pytest.mark.slow
def test_only_a_live_read_finds_an_unlabelled_foreign_object() -> None:
    rig = Rig()
    foreign: Object = {
        "apiVersion": NETWORK_POLICY.api_version,
        "kind": NETWORK_POLICY.name,
        "metadata": {"name": names.network_policy("orders"), "namespace": "shop"},
        "spec": {},
    }

    async def main() -> None:
        observer = _observer(rig, await _settled(rig))
        rig.kube.put(foreign)
        cached = await observer.observe(ORDERS)
        assert cached is not None
        assert cached.observed.foreign == ()
        live = await observer.observe_live(ORDERS, cached)
        assert live is not None
        assert live.observed.foreign == (ChildKey("NetworkPolicy", "orders"),)

    rig.play(main)


@pytest.mark.slow_cases
@pytest.mark.parametrize(
    "metadata",
    [
        {"ownerReferences": [{"kind": "PartiCluster", "uid": "other", "controller": True}]},
        {"ownerReferences": None, "labels": {"app.kubernetes.io/managed-by": "Helm"}},
        {"ownerReferences": None, "annotations": None},
    ],
)
def test_a_child_of_another_owner_or_author_is_foreign(metadata) -> None:
    rig = Rig()

    async def main() -> None:
        observer = _observer(rig, await _settled(rig))
        rig.kube.edit(SERVICE, "shop", "orders", {"metadata": metadata})
        observation = await observer.observe(ORDERS)
        assert observation is not None
        assert observation.observed.foreign == (ChildKey("Service", "orders"),)
        assert ChildKey("Service", "orders") not in observation.observed.children

    rig.play(main)


@pytest.mark.slow_cases
@pytest.mark.parametrize("latency_ms", [1, ANSWERS_AGE_MS_MAX + 500])
def test_sidecars_are_queried_again_after_slow_live_reads(latency_ms: int) -> None:
    rig = Rig(latency_ms=latency_ms)

    async def main() -> None:
        observer = _observer(rig, await _settled(rig))
        cached = await observer.observe(ORDERS)
        assert cached is not None
        [dead] = [p for p in rig.sidecars.processes.values() if p.pod == "orders-2"]
        dead.frozen = True
        live = await observer.observe_live(ORDERS, cached)
        assert live is not None
        assert ("orders-2" in live.observed.sidecars) == (latency_ms < ANSWERS_AGE_MS_MAX)
        assert live.observed.view is not None

    rig.play(main)


@pytest.mark.slow
def test_pods_of_another_stateful_set_are_not_counted() -> None:
    rig = Rig()

    async def main() -> None:
        observer = _observer(rig, await _settled(rig))
        stray: Object = {
            "apiVersion": "v1",
            "kind": "Pod",
            "metadata": {
                "name": "orders-9",
                "namespace": "shop",
                "labels": {names.CLUSTER_LABEL: "orders"},
                "ownerReferences": [{"kind": "StatefulSet", "uid": "other", "controller": True}],
            },
            "spec": {},
            "status": {"phase": "Running", "podIP": "10.9.9.9"},
        }
        rig.kube.put(stray)
        observation = await observer.observe(ORDERS)
        assert observation is not None
        assert [pod.name for pod in observation.observed.pods] == [
            "orders-0",
            "orders-1",
            "orders-2",
        ]
        assert "orders-9" not in observation.addresses

    rig.play(main)


@pytest.mark.slow
def test_other_objects_with_the_clusters_label_are_no_children() -> None:
    rig = Rig()

    async def main() -> None:
        observer = _observer(rig, await _settled(rig))
        mine: Object = {
            "apiVersion": "v1",
            "kind": "ConfigMap",
            "metadata": {
                "name": "my-own",
                "namespace": "shop",
                "labels": {names.CLUSTER_LABEL: "orders"},
            },
        }
        rig.kube.put(mine)
        observation = await observer.observe(ORDERS)
        assert observation is not None
        assert observation.observed.foreign == ()
        assert ChildKey(CONFIG_MAP.name, "my-own") not in observation.observed.children

    rig.play(main)


@pytest.mark.slow
def test_a_replaced_pods_reply_is_not_reused() -> None:
    rig = Rig()

    async def main() -> None:
        observer = _observer(rig, await _settled(rig))
        cached = await observer.observe(ORDERS)
        assert cached is not None
        assert set(cached.observed.sidecars) == {"orders-0", "orders-1", "orders-2"}
        pods = tuple(
            replace(pod, uid="earlier") if pod.name == "orders-1" else pod
            for pod in cached.observed.pods
        )
        earlier = replace(cached, observed=replace(cached.observed, pods=pods))
        live = await observer.observe_live(ORDERS, earlier)
        assert live is not None
        assert set(live.observed.sidecars) == {"orders-0", "orders-2"}

    rig.play(main)


@pytest.mark.slow
def test_disks_of_a_deleted_stateful_set_do_not_determine_the_cluster_id() -> None:
    """With `whenDeleted: Delete`, the PartiCluster is recreated before they are collected."""
    rig = Rig()
    labels = {names.CLUSTER_LABEL: "orders", names.CLUSTER_ID_LABEL: "former"}
    owner = {"kind": "StatefulSet", "name": "orders", "uid": "former-set"}

    async def main() -> None:
        rig.kube.put(
            {
                "apiVersion": "v1",
                "kind": "PersistentVolumeClaim",
                "metadata": {
                    "name": "parti-data-orders-0",
                    "namespace": "shop",
                    "labels": labels,
                    "ownerReferences": [owner],
                },
                "spec": {},
            }
        )
        await _settled(rig)
        assert rig.status()["clusterID"] == rig.cluster()["metadata"]["uid"]

    rig.play(main)


@pytest.mark.slow
def test_a_deleted_cluster_has_no_observation() -> None:
    rig = Rig()

    async def main() -> None:
        run = await _settled(rig)
        observer = _observer(rig, run)
        cached = await observer.observe(ORDERS)
        assert cached is not None
        rig.kube.remove(PARTI_CLUSTER, "shop", "orders")
        assert await observer.observe_live(ORDERS, cached) is None
        assert await observer.observe(ORDERS) is None
        assert await observer.read_resource(ORDERS) is None

    rig.play(main)


@pytest.mark.slow_cases
@pytest.mark.parametrize(
    ("verb", "plural"),
    [("get", PARTI_CLUSTER.plural), ("get", STATEFUL_SET.plural), ("list", POD.plural)],
)
def test_a_live_observation_fails_if_any_read_fails(verb: str, plural: str) -> None:
    rig = Rig()

    async def main() -> None:
        observer = _observer(rig, await _settled(rig))
        cached = await observer.observe(ORDERS)
        assert cached is not None
        rig.kube.fail(verb, plural, 500)
        with pytest.raises(KubeError):
            await observer.observe_live(ORDERS, cached)

    rig.play(main)
