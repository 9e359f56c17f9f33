"""An in-memory Kubernetes API with versions, UIDs, conflicts, server-side apply and watches.

`tests/kube/test_operator_api.py` checks that it behaves like a real API server. Server-side apply
is simplified: the last applied configuration is stored, and fields missing from the next one are
removed. Lists are owned as a whole.

Tests inject faults through rules. A rule sees every call before it runs, and again afterwards,
where raising simulates a lost response. Watch events are delivered at once, unless `hold` delays
them to make caches stale.
"""

import asyncio
import itertools
import pickle
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, replace
from typing import Any

from parti_operator.kube.api import (
    CLAIM,
    EVENT,
    KINDS,
    LEASE,
    POD,
    Kind,
    KubeError,
    MayRepeat,
    Object,
)
from parti_operator.kube.cache import Cache

ObjectKey = tuple[str, str, str]  # plural, namespace, name
Label = tuple[str, str, str]  # plural, key, value
# Metadata that only the API server sets.
_SYSTEM = ("uid", "resourceVersion", "generation", "creationTimestamp", "deletionTimestamp")


@dataclass(frozen=True, slots=True)
class Call:
    """One API request, as passed to rules."""

    verb: str
    kind: Kind
    namespace: str
    name: str
    moment: str  # "before" or "after" the request takes effect
    subresource: str = ""


Rule = Callable[[Call], None]


class MemoryKube:
    """A fake API server that implements `KubeApi`."""

    def __init__(self, latency_ms: int = 0) -> None:
        self._objects: dict[str, dict[ObjectKey, Object]] = defaultdict(dict)  # by plural
        self._labelled: dict[Label, set[ObjectKey]] = defaultdict(set)
        self.calls: Counter[tuple[str, str]] = Counter()  # verb, plural
        self.rules: list[Rule] = []
        self.unknown_kinds: set[str] = {"podmonitors"}
        self.admission: Callable[[Kind, Object], None] = lambda _kind, _object: (
            None
        )  # may mutate the object
        self.on_write: list[Callable[[Kind, Object, str], None]] = []  # gets the watch event type
        self.evictions_allowed = True
        self._latency_ms = latency_ms
        self._version = itertools.count(1)
        self._uid = itertools.count(1)
        self._applied: dict[ObjectKey, Object] = {}
        self._caches: list[Cache] = []
        self._held: list[Callable[[], None]] | None = None

    # --- the API

    async def get(self, kind: Kind, namespace: str, name: str) -> Object:
        async with self._call("get", kind, namespace, name):
            return _copied(self._found(kind, namespace, name))

    async def list(
        self, kind: Kind, namespace: str | None, labels: str = "", fields: str = ""
    ) -> list[Object]:
        async with self._call("list", kind, namespace or "", ""):
            self._check_kind(kind)
            selected = self._selected(kind, namespace, labels)
            return [_copied(each) for each in selected if _has_field(each, fields)]

    async def apply(self, object_: Object, *, force: bool = True) -> Object:
        kind, namespace, name = _address(object_)
        async with self._call("apply", kind, namespace, name):
            self._check_kind(kind)
            return self._apply(kind, object_, force=force)

    async def merge(
        self,
        kind: Kind,
        namespace: str,
        name: str,
        patch: Mapping[str, Any],
        *,
        subresource: str = "",
    ) -> Object:
        async with self._call("merge", kind, namespace, name, subresource):
            found = self._found(kind, namespace, name)
            self._check_identity(found, patch.get("metadata") or {})
            merged = _merged({"status": {}, **found}, patch)
            if subresource:
                merged = {**found, subresource: merged[subresource]}
            return _copied(self._store(kind, merged, found))

    async def create(self, object_: Object) -> Object:
        kind, namespace, name = _address(object_)
        async with self._call("create", kind, namespace, name):
            return _copied(self.put(object_))

    async def replace(self, object_: Object) -> Object:
        kind, namespace, name = _address(object_)
        async with self._call("replace", kind, namespace, name):
            found = self._found(kind, namespace, name)
            self._check_identity(found, object_["metadata"])
            return self._store(kind, _copied(object_), found)

    async def delete(
        self,
        kind: Kind,
        namespace: str,
        name: str,
        *,
        uid: str,
        grace_seconds: int | None = None,
        may_repeat: MayRepeat | None = None,
    ) -> None:
        async with self._call("delete", kind, namespace, name):
            found = self.find(kind, namespace, name)
            if found is not None and found["metadata"]["uid"] == uid:
                self.begin_removal(kind, namespace, name, force=grace_seconds == 0)

    async def evict(
        self, namespace: str, pod: str, *, uid: str, may_repeat: MayRepeat | None = None
    ) -> None:
        async with self._call("evict", POD, namespace, pod):
            found = self.find(POD, namespace, pod)
            if found is None or found["metadata"]["uid"] != uid:
                return
            if not self.evictions_allowed:
                raise KubeError(429, "TooManyRequests", "the disruption budget is used up")
            self.begin_removal(POD, namespace, pod, force=False)

    # --- direct access for tests, bypassing rules and counters

    def put(self, object_: Object) -> Object:
        """Create an object; raise a 409 if it exists."""
        kind, namespace, name = _address(object_)
        self._check_kind(kind)
        if self.find(kind, namespace, name) is not None:
            raise KubeError(409, "AlreadyExists", f"{kind.plural} {name} exists")
        created = _copied(object_)
        metadata = created["metadata"]
        metadata["uid"] = f"{kind.plural}-{next(self._uid)}"
        metadata["generation"] = 1
        metadata["resourceVersion"] = "0"
        self.admission(kind, created)
        return self._write(kind, created, "ADDED")

    def edit(self, kind: Kind, namespace: str, name: str, patch: Mapping[str, Any]) -> Object:
        """Apply a merge patch as the manager `kubectl-edit`, which then owns the patched fields."""
        found = self._found(kind, namespace, name)
        edited = _merged(found, patch)
        entry = {"manager": "kubectl-edit", "operation": "Update", "fieldsV1": _fields(patch)}
        edited["metadata"]["managedFields"] = [*found["metadata"].get("managedFields", ()), entry]
        return self._store(kind, edited, found)

    def begin_removal(self, kind: Kind, namespace: str, name: str, *, force: bool) -> None:
        """Delete an object. Unless forced, pods and claims are only marked for `MemoryHarness`."""
        if kind not in (POD, CLAIM) or force:
            self.remove(kind, namespace, name)
            return
        found = self._found(kind, namespace, name)
        if "deletionTimestamp" not in found["metadata"]:
            marked = _copied(found)
            marked["metadata"]["deletionTimestamp"] = "2026-01-01T00:00:00Z"
            self._write(kind, marked, "MODIFIED")

    def set_status(self, kind: Kind, namespace: str, name: str, status: Object) -> None:
        """Replace an object's status, as a controller or kubelet would."""
        found = self._found(kind, namespace, name)
        if found.get("status") != status:
            self._store(kind, {**found, "status": status}, found)

    def remove(self, kind: Kind, namespace: str, name: str) -> None:
        """Delete an object at once, together with all objects that it owns."""
        object_key = (kind.plural, namespace, name)
        gone = self._objects[kind.plural].pop(object_key)
        self._unlabel(kind, object_key, gone)
        self._applied.pop(object_key, None)
        self._notify(kind, gone, "DELETED")
        for other in [each for kind in self._objects.values() for each in kind.values()]:
            owners = other["metadata"].get("ownerReferences") or ()
            if any(owner["uid"] == gone["metadata"]["uid"] for owner in owners):
                other_kind, other_namespace, other_name = _address(other)
                self.remove(other_kind, other_namespace, other_name)

    def find(self, kind: Kind, namespace: str, name: str) -> Object | None:
        return self._objects[kind.plural].get((kind.plural, namespace, name))

    def all(self, kind: Kind, namespace: str | None = None) -> Iterator[Object]:
        """Yield the objects of a kind in name order, skipping those removed during iteration."""
        objects = self._objects[kind.plural]
        for object_key in sorted(objects):
            if namespace in (None, object_key[1]) and object_key in objects:
                yield objects[object_key]

    def feed(self, cache: Cache) -> None:
        """Deliver all future watch events to the cache."""
        self._caches.append(cache)

    def unfeed(self, cache: Cache) -> None:
        self._caches.remove(cache)

    @contextmanager
    def hold(self) -> Iterator[None]:
        """Delay all watch events until the end of the block."""
        assert self._held is None
        self._held = []
        try:
            yield
        finally:
            held, self._held = self._held, None
            for deliver in held:
                deliver()

    def fail(
        self, verb: str, plural: str, status: int, *, times: int = 1, moment: str = "before"
    ) -> None:
        """Fail the next `times` matching calls; with `moment="after"` they still take effect."""
        left = itertools.count(times, -1)

        def rule(call: Call) -> None:
            is_meant = (call.verb, call.kind.plural, call.moment) == (verb, plural, moment)
            if is_meant and next(left) > 0:
                raise KubeError(status, "Injected", f"{verb} {plural}")

        self.rules.append(rule)

    def requests(self) -> int:
        """Return the number of requests so far, excluding those for Leases."""
        return sum(number for (_, plural), number in self.calls.items() if plural != LEASE.plural)

    # --- internals

    def _call(
        self, verb: str, kind: Kind, namespace: str, name: str, subresource: str = ""
    ) -> _Request:
        self.calls[verb, kind.plural] += 1
        call = Call(verb, kind, namespace, name, "before", subresource)
        return _Request(self.rules, call, self._latency_ms)

    def _found(self, kind: Kind, namespace: str, name: str) -> Object:
        self._check_kind(kind)
        found = self.find(kind, namespace, name)
        if found is None:
            raise KubeError(404, "NotFound", f"{kind.plural} {namespace}/{name}")
        return found

    def _check_kind(self, kind: Kind) -> None:
        if kind.plural in self.unknown_kinds:
            raise KubeError(404, "NotFound", "the server could not find the requested resource")

    def _check_identity(self, found: Object, metadata: Mapping[str, Any]) -> None:
        for key in ("uid", "resourceVersion"):
            if metadata.get(key) and metadata[key] != found["metadata"][key]:
                raise KubeError(409, "Conflict", f"{key} is {found['metadata'][key]}")

    def _apply(self, kind: Kind, object_: Object, *, force: bool) -> Object:
        _, namespace, name = _address(object_)
        object_key = (kind.plural, namespace, name)
        wanted = {key: value for key, value in object_.items() if key != "status"}
        found = self.find(kind, namespace, name)
        if found is None:
            if object_["metadata"].get("uid"):
                raise KubeError(409, "Conflict", "uid mismatch: no existing object was found")
            stored = self.put(wanted)
        else:
            self._check_identity(found, object_["metadata"])
            before = self._applied.get(object_key)
            if before is None and not force and _clash(found, wanted):
                raise KubeError(409, "Conflict", f"{name} is managed by others")
            merged = _without(_copied(found), _dropped(before or {}, wanted))
            stored = self._store(kind, _overlaid(merged, wanted), found)
        self._applied[object_key] = _own(wanted)
        return _copied(stored)

    def _store(self, kind: Kind, object_: Object, found: Object) -> Object:
        """Replace `found` with the object, unless that would change nothing."""
        stored = _copied(object_)
        for key in _SYSTEM:
            stored["metadata"].pop(key, None)
            if key in found["metadata"]:
                stored["metadata"][key] = found["metadata"][key]
        self.admission(kind, stored)
        if stored == found:
            return found
        if stored.get("spec") != found.get("spec"):
            stored["metadata"]["generation"] = found["metadata"]["generation"] + 1
        return self._write(kind, stored, "MODIFIED")

    def _write(self, kind: Kind, object_: Object, event: str) -> Object:
        object_["metadata"]["resourceVersion"] = str(next(self._version))
        _, namespace, name = _address(object_)
        object_key = (kind.plural, namespace, name)
        known = self._objects[kind.plural].get(object_key)
        if known is not None:
            self._unlabel(kind, object_key, known)
        self._objects[kind.plural][object_key] = object_
        for key, value in _labels(object_).items():
            self._labelled[kind.plural, key, value].add(object_key)
        self._notify(kind, object_, event)
        return object_

    def _unlabel(self, kind: Kind, object_key: ObjectKey, object_: Object) -> None:
        for key, value in _labels(object_).items():
            self._labelled[kind.plural, key, value].discard(object_key)

    def _selected(self, kind: Kind, namespace: str | None, labels: str) -> Iterator[Object]:
        """Return the matching objects in name order; `labels` is "", "key" or "key=value"."""
        key, equals, value = labels.partition("=")
        objects = self._objects[kind.plural]
        object_keys: Iterable[ObjectKey] = objects
        if equals:  # use the index, since hundreds of clusters each list a few objects
            object_keys = self._labelled[kind.plural, key, value]
        elif key:
            object_keys = [
                object_key for object_key, each in objects.items() if key in _labels(each)
            ]
        return (
            objects[object_key]
            for object_key in sorted(object_keys)
            if namespace in (None, object_key[1])
        )

    def _notify(self, kind: Kind, object_: Object, event: str) -> None:
        for listener in self.on_write:
            listener(kind, object_, event)
        if kind in (LEASE, EVENT):
            return
        copy = _copied(object_)

        def deliver() -> None:
            for cache in self._caches:
                (cache.remove if event == "DELETED" else cache.put)(kind, copy)

        if self._held is None:
            deliver()
        else:
            self._held.append(deliver)


class _Request:
    """A context manager that adds latency and runs the rules before and after a request."""

    def __init__(self, rules: list[Rule], call: Call, latency_ms: int) -> None:
        self._rules = rules
        self._call = call
        self._latency_ms = latency_ms

    async def __aenter__(self) -> None:
        await asyncio.sleep(self._latency_ms / 1000)
        for rule in list(self._rules):
            rule(self._call)

    async def __aexit__(self, kind: type[BaseException] | None, *_: object) -> None:
        if kind is not None:
            return
        after = replace(self._call, moment="after")
        for rule in list(self._rules):
            rule(after)


def _copied(object_: Object) -> Object:
    """Deep-copy a JSON object, about twice as fast as `copy.deepcopy`."""
    copy: Object = pickle.loads(pickle.dumps(object_, pickle.HIGHEST_PROTOCOL))
    return copy


def _address(object_: Mapping[str, Any]) -> tuple[Kind, str, str]:
    kind = KINDS[object_["kind"]]
    metadata = object_["metadata"]
    return kind, metadata.get("namespace", "") if kind.namespaced else "", metadata["name"]


def _has_field(object_: Object, selector: str) -> bool:
    """Return whether the object matches a field selector, which is "" or "path=value"."""
    path, _, value = selector.partition("=")
    found: Any = object_
    for name in path.split(".") if path else ():
        found = (found or {}).get(name)
    return not selector or found == value


def _labels(object_: Object) -> Mapping[str, str]:
    return object_["metadata"].get("labels") or {}


def _own(wanted: Object) -> Object:
    """Return the part of an object that a field manager can own."""
    metadata = wanted["metadata"]
    kept = {key: metadata[key] for key in ("labels", "annotations") if key in metadata}
    body = {k: v for k, v in wanted.items() if k not in ("metadata", "apiVersion", "kind")}
    return _copied({"metadata": kept, **body})


def _merged(found: Object, patch: Mapping[str, Any]) -> Object:
    """Return `found` with a JSON merge patch (RFC 7386) applied."""
    merged = _copied(found)
    for key, value in patch.items():
        if value is None:
            merged.pop(key, None)
        elif isinstance(value, Mapping) and isinstance(merged.get(key), dict):
            merged[key] = _merged(merged[key], value)
        else:
            merged[key] = _copied(value)
    return merged


def _fields(patch: Mapping[str, Any]) -> Object:
    """Return the managedFields set of the fields that a patch sets; lists count as a whole."""
    return {
        f"f:{key}": _fields(value) if isinstance(value, Mapping) else {}
        for key, value in patch.items()
        if value is not None
    }


def _overlaid(found: Object, wanted: Mapping[str, Any]) -> Object:
    for key, value in wanted.items():
        if isinstance(value, Mapping) and isinstance(found.get(key), dict):
            _overlaid(found[key], value)
        else:
            found[key] = _copied(value)
    return found


def _dropped(before: Mapping[str, Any], wanted: Mapping[str, Any]) -> Object:
    """Return the fields of `before` that are missing from `wanted`, with None as leaves."""
    dropped: Object = {}
    for key, value in before.items():
        if key not in wanted:
            dropped[key] = None
        elif isinstance(value, Mapping) and isinstance(wanted[key], Mapping):
            inner = _dropped(value, wanted[key])
            if inner:
                dropped[key] = inner
    return dropped


def _without(found: Object, dropped: Mapping[str, Any]) -> Object:
    for key, inner in dropped.items():
        if inner is None:
            found.pop(key, None)
        elif isinstance(found.get(key), dict):
            _without(found[key], inner)
    return found


def _clash(found: Object, wanted: Object) -> bool:
    """Return whether `found` has a different value in any field of `wanted`."""
    return bool(_differing(found, _own(wanted)))


def _differing(found: Mapping[str, Any], wanted: Mapping[str, Any]) -> list[str]:
    differing = []
    for key, value in wanted.items():
        if key not in found:
            continue
        if isinstance(value, Mapping) and isinstance(found[key], Mapping):
            differing += _differing(found[key], value)
        elif found[key] != value:
            differing.append(key)
    return differing
