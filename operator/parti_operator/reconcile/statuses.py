"""Write the status of PartiClusters, with this operator's name, and only when it differs.

Each write has the observed resource version as a precondition. If the PartiCluster has changed, the
write fails and the next pass starts over.

The API server processes the whole resource for each write of its status, which takes up to seconds
of CPU for large items. So those writes of one namespace go one at a time. Together they could
occupy the server until the operator loses its Lease.
"""

import asyncio
import logging
from collections.abc import Iterator, Mapping
from contextlib import AbstractAsyncContextManager, nullcontext
from dataclasses import dataclass
from typing import Any
from weakref import WeakValueDictionary

from parti_common.logs import event
from parti_operator.kube.api import PARTI_CLUSTER, KubeApi, Object
from parti_operator.kube.cache import ClusterKey
from parti_operator.reconcile.cluster_ownership import ClusterOwnership
from parti_operator.reconcile.observe import Observer

_log = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True)
class _Written:
    """The last status sent and the one stored, which differ if the CRD drops unknown fields."""

    asked: Mapping[str, Any]
    got: Mapping[str, Any]


class Statuses:
    """Writes status patches and skips those that would change nothing, on one event loop."""

    def __init__(self, kube: KubeApi, observer: Observer, ownership: ClusterOwnership) -> None:
        self.ownership = ownership
        self._kube = kube
        self._observer = observer
        self._written: dict[ClusterKey, _Written] = {}
        self._crd_warnings: dict[ClusterKey, str] = {}
        self._large_writes = WeakValueDictionary[str, asyncio.Lock]()  # by namespace

    async def write(self, key: ClusterKey, resource: Object, status: Mapping[str, Any]) -> bool:
        """Write the status if it differs, and return whether it has changed. Raises KubeError."""
        found = resource.get("status") or {}
        signed = self.ownership.signed(status)
        if signed == found or self._written.get(key) == _Written(signed, found):
            return False
        got = await self.patch(key, resource, _merge_patch(found, signed))
        self._written[key] = _Written(signed, got)
        return got != found

    async def patch(
        self, key: ClusterKey, resource: Object, patch: Mapping[str, Any]
    ) -> Mapping[str, Any]:
        """Merge-patch the status and return the stored result. Raises KubeError."""
        metadata = resource["metadata"]
        precondition = {key: metadata[key] for key in ("uid", "resourceVersion")}
        async with self._turn(key, resource):
            answer = await self._kube.merge(
                PARTI_CLUSTER,
                key.namespace,
                key.name,
                {"metadata": precondition, "status": patch},
                subresource="status",
            )
        self._observer.learn(answer)
        status: Mapping[str, Any] = answer.get("status") or {}
        self._note_dropped(key, sorted(set(_dropped(patch, status, "status"))))
        return status

    def crd_warning(self, key: ClusterKey) -> str:
        """Return which fields the API server dropped from the last write, with the remedy."""
        return self._crd_warnings.get(key, "")

    def _note_dropped(self, key: ClusterKey, fields: list[str]) -> None:
        before = self._crd_warnings.pop(key, "")
        if not fields:
            return
        text = self._crd_warnings[key] = (
            f"the CRD is older than the operator, and lacks {', '.join(fields)}: apply"
            " manifests/crd.yaml of the operator's version"
        )
        if text != before:
            place = {"namespace": key.namespace, "cluster": key.name}
            event(
                _log,
                "status is incomplete",
                level=logging.WARNING,
                error=None,
                reason=text,
                **place,
            )

    def _turn(self, key: ClusterKey, resource: Object) -> AbstractAsyncContextManager[None]:
        """Return the lock that a write needs. `kube.decoding` leaves only large items as text."""
        if isinstance(resource.get("spec", {}).get("items"), bytes):
            return self._large_writes.setdefault(key.namespace, asyncio.Lock())
        return nullcontext()

    def forget(self, key: ClusterKey) -> None:
        """Drop the state of a deleted PartiCluster."""
        self._written.pop(key, None)
        self._crd_warnings.pop(key, None)
        self.ownership.forget(key)
        self._observer.forget(key)


def _dropped(sent: object, stored: object, path: str) -> Iterator[str]:
    """Yield the paths of the fields that were sent, but are not stored."""
    if isinstance(sent, Mapping) and isinstance(stored, Mapping):
        for name, value in sent.items():
            if name in stored:
                yield from _dropped(value, stored[name], f"{path}.{name}")
            elif value is not None:
                yield f"{path}.{name}"
    elif isinstance(sent, list) and isinstance(stored, list):
        for pair in zip(sent, stored, strict=False):
            yield from _dropped(*pair, f"{path}[]")


def _merge_patch(before: Mapping[str, Any], after: Mapping[str, Any]) -> dict[str, Any]:
    """Return the JSON merge patch (RFC 7386) that turns `before` into `after`."""
    patch: dict[str, Any] = {key: None for key in before if key not in after}
    for key, value in after.items():
        known = before.get(key)
        if isinstance(known, Mapping) and isinstance(value, Mapping):
            inner = _merge_patch(known, value)
            if inner:
                patch[key] = inner
        elif key not in before or value != known:
            patch[key] = value
    return patch
