"""The watch cache: version ordering, races between listings and watches, and notifications."""

from typing import Any

from parti_operator import names
from parti_operator.kube.api import NODE, PARTI_CLUSTER, POD, SERVICE, Kind, Object
from parti_operator.kube.cache import Cache, ClusterKey

ORDERS = ClusterKey("shop", "orders")


class _Seen:
    """A cache that records the clusters for which it reported a change."""

    def __init__(self) -> None:
        self.changed: list[ClusterKey] = []
        self.cache = Cache(self.changed.append)

    def take_changed(self) -> list[ClusterKey]:
        changed, self.changed[:] = list(self.changed), []
        return changed


def _object(
    kind: Kind, name: str, version: int, *, uid: str = "", cluster: str = "", **rest: Any
) -> Object:
    metadata: Object = {"name": name, "uid": uid or f"uid-{name}", "resourceVersion": str(version)}
    if kind.namespaced:
        metadata["namespace"] = "shop"
    if cluster:
        metadata["labels"] = {names.CLUSTER_LABEL: cluster}
    return {"apiVersion": kind.api_version, "kind": kind.name, "metadata": metadata, **rest}


def _service(version: int, name: str = "orders", **fields: Any) -> Object:
    return _object(SERVICE, name, version, cluster="orders", **fields)


def _versions(seen: _Seen) -> list[str]:
    found = seen.cache.of_cluster(ORDERS, SERVICE)
    return [object_["metadata"]["resourceVersion"] for object_ in found]


def test_objects_are_found_by_their_clusters_label() -> None:
    seen = _Seen()
    seen.cache.put(PARTI_CLUSTER, _object(PARTI_CLUSTER, "orders", 1))
    seen.cache.put(SERVICE, _service(2))
    seen.cache.put(SERVICE, _object(SERVICE, "other", 3, cluster="other"))
    seen.cache.put(SERVICE, _object(SERVICE, "stray", 4))
    assert list(seen.cache.clusters()) == [ORDERS]
    assert seen.cache.cluster(ORDERS) is not None
    assert _versions(seen) == ["2"]
    assert seen.take_changed() == [ORDERS, ORDERS, ClusterKey("shop", "other")]


def test_an_older_version_does_not_replace_a_newer_one() -> None:
    seen = _Seen()
    seen.cache.put(SERVICE, _service(10))
    seen.take_changed()
    seen.cache.put(SERVICE, _service(9))
    seen.cache.put(SERVICE, _service(10))
    assert _versions(seen) == ["10"]
    assert seen.take_changed() == []


def test_versions_are_compared_as_numbers() -> None:
    seen = _Seen()
    seen.cache.put(SERVICE, _service(9))
    seen.cache.put(SERVICE, _service(10))
    assert _versions(seen) == ["10"]


def test_an_object_with_another_uid_replaces_regardless_of_version() -> None:
    seen = _Seen()
    seen.cache.put(SERVICE, _service(10, uid="first"))
    seen.cache.put(SERVICE, _service(9, uid="second"))
    assert _versions(seen) == ["9"]


def test_late_events_of_a_deleted_object_do_not_replace_its_successor() -> None:
    seen = _Seen()
    former, successor = (_object(PARTI_CLUSTER, "orders", n, uid=f"{n}") for n in (8, 9))
    former["metadata"]["creationTimestamp"] = "2026-11-20T09:59:59Z"
    successor["metadata"]["creationTimestamp"] = "2026-11-20T10:00:00Z"
    seen.cache.put(PARTI_CLUSTER, successor)
    seen.cache.learn(PARTI_CLUSTER, former)  # a status was written just before it was deleted
    seen.cache.put(PARTI_CLUSTER, former)
    seen.cache.remove(PARTI_CLUSTER, former)
    found = seen.cache.cluster(ORDERS)
    assert found is not None
    assert found["metadata"]["uid"] == "9"


def test_a_late_deletion_does_not_remove_a_recreated_object() -> None:
    seen = _Seen()
    seen.cache.put(SERVICE, _service(10, uid="second"))
    seen.take_changed()
    seen.cache.remove(SERVICE, _service(8, uid="first"))
    assert _versions(seen) == ["10"]
    assert seen.take_changed() == []


def test_a_deletion_notifies_the_cluster() -> None:
    seen = _Seen()
    seen.cache.put(SERVICE, _service(10))
    seen.take_changed()
    seen.cache.remove(SERVICE, _service(11))
    assert _versions(seen) == []
    assert seen.take_changed() == [ORDERS]


def test_an_object_that_loses_its_label_leaves_its_cluster() -> None:
    seen = _Seen()
    seen.cache.put(SERVICE, _service(10))
    seen.cache.put(SERVICE, _object(SERVICE, "orders", 11))
    assert _versions(seen) == []


def test_a_listing_corrects_what_watches_missed() -> None:
    seen = _Seen()
    seen.cache.put(SERVICE, _service(1, "gone"))
    seen.cache.put(SERVICE, _service(2, "old"))
    seen.cache.put(SERVICE, _service(3, "same"))
    seen.take_changed()
    listing = seen.cache.begin_listing(SERVICE)
    listed = [_service(5, "old", spec={}), _service(3, "same"), _service(4, "new")]
    assert seen.cache.end_listing(listing, listed) == 3
    assert _versions(seen) == ["4", "5", "3"]
    assert seen.take_changed() == [ORDERS] * 3


def test_a_listing_does_not_undo_concurrent_watch_events() -> None:
    seen = _Seen()
    seen.cache.put(SERVICE, _service(1, "deleted"))
    listing = seen.cache.begin_listing(SERVICE)
    seen.cache.remove(SERVICE, _service(6, "deleted"))
    seen.cache.put(SERVICE, _service(7, "created"))
    assert seen.cache.end_listing(listing, [_service(1, "deleted")]) == 0
    assert _versions(seen) == ["7"]


def test_watch_events_of_an_earlier_listing_do_not_block_the_next() -> None:
    seen = _Seen()
    listing = seen.cache.begin_listing(SERVICE)
    seen.cache.put(SERVICE, _service(7))
    seen.cache.end_listing(listing, [])
    listing = seen.cache.begin_listing(SERVICE)
    assert seen.cache.end_listing(listing, []) == 1
    assert _versions(seen) == []


def test_a_failed_listing_changes_nothing() -> None:
    seen = _Seen()
    seen.cache.put(SERVICE, _service(1))
    assert seen.cache.end_listing(seen.cache.begin_listing(SERVICE), None) == 0
    assert _versions(seen) == ["1"]


def test_watch_events_are_counted_by_kind() -> None:
    seen = _Seen()
    seen.cache.put(SERVICE, _service(1))
    seen.cache.put(SERVICE, _service(1))
    seen.cache.remove(SERVICE, _service(2))
    seen.cache.learn(PARTI_CLUSTER, _object(PARTI_CLUSTER, "orders", 3))
    assert seen.cache.watch_events == {SERVICE.plural: 2}


def _pod(version: int, node: str) -> Object:
    big = {"containers": [{"name": "app", "env": [{"name": "A", "value": "x" * 1_000}]}]}
    return _object(
        POD,
        "orders-0",
        version,
        cluster="orders",
        spec={"nodeName": node, **big},
        status={"phase": "Running", "podIP": "10.0.0.1", "qosClass": "Burstable"},
    )


def _node(version: int, ready: str, beat: str) -> Object:
    row = {"type": "Ready", "status": ready, "lastHeartbeatTime": beat}
    return _object(NODE, "node-1", version, spec={}, status={"conditions": [row]})


def test_a_node_change_notifies_the_clusters_on_that_node() -> None:
    seen = _Seen()
    seen.cache.put(POD, _pod(1, "node-1"))
    seen.take_changed()
    seen.cache.put(NODE, _node(2, "True", "12:00"))
    assert seen.take_changed() == [ORDERS]
    seen.cache.put(NODE, _node(3, "Unknown", "12:00"))
    assert seen.take_changed() == [ORDERS]


def test_a_change_of_any_node_notifies_the_clusters_that_wait_for_a_free_one() -> None:
    seen, crowded = _Seen(), {"spread": {"majorityOn": "node-2"}}
    seen.cache.put(PARTI_CLUSTER, _object(PARTI_CLUSTER, "orders", 1, status=crowded))
    seen.cache.put(PARTI_CLUSTER, _object(PARTI_CLUSTER, "spread", 2))
    seen.take_changed()
    seen.cache.put(NODE, _node(3, "True", "12:00"))
    assert seen.take_changed() == [ORDERS]


def test_a_node_heartbeat_notifies_no_cluster() -> None:
    seen = _Seen()
    seen.cache.put(POD, _pod(1, "node-1"))
    seen.cache.put(NODE, _node(2, "True", "12:00"))
    seen.take_changed()
    seen.cache.put(NODE, _node(3, "True", "12:05"))
    assert seen.take_changed() == []


def test_only_other_managers_entries_are_kept_and_their_edits_notify() -> None:
    seen = _Seen()
    ours = {"manager": "parti-operator", "operation": "Apply", "fieldsV1": {"f:spec": {"f:a": {}}}}
    child = _service(1, spec={"a": "1", "b": ""})
    child["metadata"]["managedFields"] = [ours]
    seen.cache.put(SERVICE, child)
    [kept] = seen.cache.of_cluster(ORDERS, SERVICE)
    assert "managedFields" not in kept["metadata"]
    seen.take_changed()
    theirs = {"manager": "kubectl", "operation": "Update", "fieldsV1": {"f:spec": {"f:b": {}}}}
    metadata = {**child["metadata"], "resourceVersion": "2", "managedFields": [ours, theirs]}
    seen.cache.put(SERVICE, {**child, "metadata": metadata})
    assert seen.take_changed() == [ORDERS]
    [kept] = seen.cache.of_cluster(ORDERS, SERVICE)
    [entry] = kept["metadata"]["managedFields"]
    assert (entry["manager"], entry["fieldsV1"]) == ("kubectl", {"f:spec": {"f:b": {}}})


def test_unused_fields_are_trimmed() -> None:
    seen = _Seen()
    pod = _pod(1, "node-1")
    pod["metadata"]["managedFields"] = [{"manager": "kubelet"}]
    seen.cache.put(POD, pod)
    [kept] = seen.cache.of_cluster(ORDERS, POD)
    assert kept["spec"] == {"nodeName": "node-1"}
    assert kept["status"] == {"phase": "Running", "podIP": "10.0.0.1"}
    assert "managedFields" not in kept["metadata"]
    assert "managedFields" in pod["metadata"]  # the original is not modified
