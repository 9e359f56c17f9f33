"""The metadata that all children share: labels, owner reference and spec hash. Pure.

`parti.dev/spec-hash` is a hash of the whole desired object. A comparison of fields would miss a
field that was dropped from the desired object. The hash changes in that case, so the object is
applied again and server-side apply removes the field.
"""

import hashlib
import json
from collections.abc import Mapping
from typing import Any

from parti_common.kube import clusters
from parti_operator import names
from parti_operator.spec import ClusterRef, ClusterSpec

_HASH_DIGITS = 16


def labels(ref: ClusterRef, component: str) -> dict[str, str]:
    """Return the standard labels of a child; `component` names its purpose."""
    return clusters.standard_labels(ref.name, component)


def child(
    cluster: ClusterSpec,
    *,
    kind: tuple[str, str],
    name: str,
    component: str,
    body: Mapping[str, Any],
    annotations: Mapping[str, str] | None = None,
    own_labels: Mapping[str, str] | None = None,
) -> dict[str, Any]:
    """Build a child of `kind` (apiVersion, kind) with an owner reference and a spec hash.

    `own_labels` come from the user and cannot override the labels that the operator selects by.
    They and `annotations` override the cluster's common metadata.
    """
    common = cluster.common_metadata
    metadata = {
        "name": name,
        "labels": {**common.labels, **(own_labels or {})},
        "annotations": {**common.annotations, **(annotations or {})},
    }
    return owned(cluster.ref, kind=kind, component=component, metadata=metadata, body=body)


def owned(
    ref: ClusterRef,
    *,
    kind: tuple[str, str],
    component: str,
    metadata: Mapping[str, Any],
    body: Mapping[str, Any],
) -> dict[str, Any]:
    """Build an object, and complete its `metadata` with the operator's."""
    version, kind_name = kind
    wanted: dict[str, Any] = {
        "apiVersion": version,
        "kind": kind_name,
        "metadata": {
            "name": metadata["name"],
            "namespace": ref.namespace,
            "labels": {**metadata.get("labels", {}), **labels(ref, component)},
            "annotations": dict(metadata.get("annotations", {})),
            "ownerReferences": [owner_reference(ref)],
        },
        **body,
    }
    wanted["metadata"]["annotations"][names.SPEC_HASH_ANNOTATION] = digest(wanted)
    return wanted


def digest(value: object) -> str:
    """Return a short hash of a JSON value that does not depend on the order of keys."""
    text = json.dumps(value, sort_keys=True, separators=(",", ":"))
    return hashlib.sha256(text.encode()).hexdigest()[:_HASH_DIGITS]


def owner_reference(ref: ClusterRef) -> dict[str, Any]:
    """Return the reference that makes the PartiCluster the controller of an object."""
    return {
        "apiVersion": names.API_VERSION,
        "kind": names.KIND,
        "name": ref.name,
        "uid": ref.uid,
        "controller": True,
        "blockOwnerDeletion": True,
    }
