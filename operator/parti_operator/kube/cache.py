"""The cache of watched Kubernetes objects, indexed by cluster.

Watches update single objects. Periodic listings correct the cache, since a restarted watch does not
report the deletions that it missed. Invariants:

- An older version of an object never replaces a newer one, and a listing never undoes a watch event
  that arrived while the listing was in flight.
- Every change calls `changed` for the clusters that need another pass.
- Fields that the operator never reads are dropped (`_trimmed`), to save memory.

The cache may be stale, so irreversible actions are planned from live reads.
"""

from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from typing import Any, NamedTuple

from parti_operator.children import entries_of_others
from parti_operator.kube.api import (
    CONFIG_MAP,
    CRON_JOB,
    DISRUPTION_BUDGET,
    NETWORK_POLICY,
    NODE,
    PARTI_CLUSTER,
    POD,
    POD_MONITOR,
    SERVICE,
    STATEFUL_SET,
    Kind,
    Object,
)
from parti_operator.kube.nodes import part_of_node
from parti_operator.names import CLUSTER_LABEL, GATEWAY_ROUTES_VARIABLE, TLS_VOLUME

_OF_POD_STATUS = (
    *("phase", "podIP", "startTime", "conditions", "reason", "message"),
    *("initContainerStatuses", "containerStatuses"),
)
_CHILDREN = frozenset(
    {CONFIG_MAP, CRON_JOB, DISRUPTION_BUDGET, NETWORK_POLICY, POD_MONITOR, SERVICE, STATEFUL_SET}
)


class ClusterKey(NamedTuple):
    """The namespace and name of a PartiCluster; a recreated cluster has the same key."""

    namespace: str
    name: str


class _Ref(NamedTuple):
    namespace: str
    name: str


class Listing(NamedTuple):
    """A token for a list request that is in flight."""

    kind: Kind
    began: int  # value of the change counter when the request began


class Cache:
    """Stores the latest known version of each object. Use it from one event loop."""

    def __init__(self, changed: Callable[[ClusterKey], None]) -> None:
        self.watch_events: Counter[str] = Counter()  # changes reported by watches, by plural
        self._changed = changed
        self._objects: dict[Kind, dict[_Ref, Object]] = {}
        self._children: dict[ClusterKey, dict[Kind, set[_Ref]]] = {}
        # The objects that changed while a list request was in flight, which its result must not
        # undo.
        self._touched: dict[Kind, dict[_Ref, int]] = {}
        self._listings: set[Listing] = set()
        self._changes = 0

    def cluster(self, key: ClusterKey) -> Object | None:
        """Return the cached PartiCluster, or None if there is none."""
        return self._objects.get(PARTI_CLUSTER, {}).get(_Ref(*key))

    def clusters(self) -> Iterator[ClusterKey]:
        for ref in self._objects.get(PARTI_CLUSTER, {}):
            yield ClusterKey(*ref)

    def of_cluster(self, key: ClusterKey, kind: Kind) -> list[Object]:
        """Return the objects of a kind that carry the cluster's label, sorted by name."""
        refs = self._children.get(key, {}).get(kind, ())
        return [self._objects[kind][ref] for ref in sorted(refs)]

    def nodes(self) -> Iterable[Object]:
        return self._objects.get(NODE, {}).values()

    def count(self, kind: Kind) -> int:
        return len(self._objects.get(kind, {}))

    def put(self, kind: Kind, object_: Object) -> None:
        """Store an object reported by a watch."""
        if self._put(kind, object_):
            self.watch_events[kind.plural] += 1

    def learn(self, kind: Kind, object_: Object) -> None:
        """Store an object that this process has just written, ahead of its watch event."""
        self._put(kind, object_)

    def remove(self, kind: Kind, object_: Object) -> None:
        """Remove an object that a watch reported deleted, unless the cached UID differs."""
        ref = _ref_of(object_)
        known = self._objects.get(kind, {}).get(ref)
        if known is not None and _uid(known) != _uid(object_):
            return
        self._touch(kind, ref)
        if known is not None:
            self.watch_events[kind.plural] += 1
            self._drop(kind, ref)

    def begin_listing(self, kind: Kind) -> Listing:
        """Register a list request before sending it. Always follow with `end_listing`."""
        listing = Listing(kind, self._changes)
        self._listings.add(listing)
        return listing

    def end_listing(self, listing: Listing, objects: Iterable[Object] | None) -> int:
        """Merge a listing (None if it failed); return how many changes the watch had missed."""
        self._listings.discard(listing)
        missed = 0 if objects is None else self._merge_listing(listing, objects)
        if not self._listings:
            self._touched.clear()
        return missed

    def _merge_listing(self, listing: Listing, objects: Iterable[Object]) -> int:
        kind = listing.kind
        touched = self._touched.get(kind, {})
        since = {ref for ref, change in touched.items() if change > listing.began}
        listed = {_ref_of(object_): object_ for object_ in objects}
        missed = 0
        for ref, object_ in listed.items():
            if ref not in since and self._put(kind, object_):
                missed += 1
        for ref in list(self._objects.get(kind, {})):
            if ref not in listed and ref not in since:
                self._drop(kind, ref)
                missed += 1
        return missed

    def _put(self, kind: Kind, object_: Object) -> bool:
        """Store the object if it is newer than the cached one, and return whether it was."""
        ref = _ref_of(object_)
        known = self._objects.get(kind, {}).get(ref)
        if known is not None and not _is_newer(object_, known):
            return False
        self._touch(kind, ref)
        if known is not None:
            self._unlink(kind, ref, known)
        kept = _trimmed(kind, object_)
        self._objects.setdefault(kind, {})[ref] = kept
        key = _cluster_of(kind, object_)
        if key is not None and kind != PARTI_CLUSTER:
            self._children.setdefault(key, {}).setdefault(kind, set()).add(ref)
        if known is None or not _has_same_content(known, kept):
            self._notify(kind, ref.name, key)
        return True

    def _drop(self, kind: Kind, ref: _Ref) -> None:
        known = self._objects[kind].pop(ref)
        self._unlink(kind, ref, known)
        self._notify(kind, ref.name, _cluster_of(kind, known))

    def _unlink(self, kind: Kind, ref: _Ref, known: Object) -> None:
        key = _cluster_of(kind, known)
        if key is None or kind == PARTI_CLUSTER:
            return
        kinds = self._children[key]
        kinds[kind].discard(ref)
        if not kinds[kind]:
            del kinds[kind]
        if not kinds:
            del self._children[key]

    def _touch(self, kind: Kind, ref: _Ref) -> None:
        self._changes += 1
        if self._listings:
            self._touched.setdefault(kind, {})[ref] = self._changes

    def _notify(self, kind: Kind, name: str, key: ClusterKey | None) -> None:
        if key is not None:
            self._changed(key)
        if kind == NODE:
            for owner in self._clusters_on(name) | self._crowded_clusters():
                self._changed(owner)

    def _crowded_clusters(self) -> set[ClusterKey]:
        """Return the clusters that wait for a free node, on which they have no pod."""
        clusters = self._objects.get(PARTI_CLUSTER, {}).items()
        spreads = ((ref, (each.get("status") or {}).get("spread") or {}) for ref, each in clusters)
        return {ClusterKey(*ref) for ref, spread in spreads if "majorityOn" in spread}

    def _clusters_on(self, node: str) -> set[ClusterKey]:
        pods = self._objects.get(POD, {}).values()
        on_node = (pod for pod in pods if pod["spec"].get("nodeName") == node)
        return {key for pod in on_node if (key := _cluster_of(POD, pod)) is not None}


def _ref_of(object_: Object) -> _Ref:
    metadata = object_["metadata"]
    return _Ref(metadata.get("namespace", ""), metadata["name"])


def _uid(object_: Object) -> str:
    uid: str = object_["metadata"]["uid"]
    return uid


def _is_newer(object_: Object, known: Object) -> bool:
    """Compare resource versions, or creation times if the UIDs differ.

    kopf handles each object in its own task, and responses to our writes arrive at any time. So the
    last event of a deleted object may arrive after the first event of its replacement.
    """
    if _uid(object_) != _uid(known):
        return _created(object_) >= _created(known)
    return _version(object_) > _version(known)


def _created(object_: Object) -> str:
    """Return the creation timestamp; the API server's format sorts correctly as text."""
    return str(object_["metadata"].get("creationTimestamp") or "")


def _has_same_content(known: Object, kept: Object) -> bool:
    """Return whether only the resource version differs, as after a node's heartbeat."""
    metadata = {**kept["metadata"], "resourceVersion": known["metadata"]["resourceVersion"]}
    return known == {**kept, "metadata": metadata}


def _version(object_: Object) -> int:
    return int(object_["metadata"]["resourceVersion"])


def _cluster_of(kind: Kind, object_: Object) -> ClusterKey | None:
    ref = _ref_of(object_)
    if kind == PARTI_CLUSTER:
        return ClusterKey(*ref)
    if kind == NODE:
        return None
    name = (object_["metadata"].get("labels") or {}).get(CLUSTER_LABEL)
    return None if name is None else ClusterKey(ref.namespace, name)


def _trimmed(kind: Kind, object_: Object) -> Object:
    if kind == NODE:
        return part_of_node(object_)
    metadata = {key: value for key, value in object_["metadata"].items() if key != "managedFields"}
    if kind in _CHILDREN and (others := entries_of_others(object_["metadata"])):
        metadata["managedFields"] = others
    if kind == POD:
        return _part_of_pod(object_, metadata)
    return {**object_, "metadata": metadata}


def _part_of_pod(pod: Object, metadata: dict[str, Any]) -> Object:
    spec, status = pod.get("spec") or {}, pod.get("status") or {}
    tls = [volume for volume in spec.get("volumes") or () if volume["name"] == TLS_VOLUME]
    sidecars = [
        {"name": each["name"], "restartPolicy": each["restartPolicy"], **_routes_in(each)}
        for each in spec.get("initContainers") or ()
        if "restartPolicy" in each
    ]
    lists = {"volumes": tls, "initContainers": sidecars}
    return {
        "metadata": metadata,
        "spec": {"nodeName": spec.get("nodeName", ""), **{k: v for k, v in lists.items() if v}},
        "status": {key: status[key] for key in _OF_POD_STATUS if key in status},
    }


def _routes_in(container: Object) -> Object:
    rows = [row for row in container.get("env") or () if row["name"] == GATEWAY_ROUTES_VARIABLE]
    return {"env": rows} if rows else {}
