"""StatefulSet annotations that distinguish a spec change from an operator upgrade. Pure.

The annotations record the inputs of the pod template: a hash of the spec fields that affect pods, a
hash of the whole template, and the requested sidecar image (an admission webhook may rewrite the
image in the template). An operator upgrade never changes the first hash. They are not set on the
pod template, because that would replace the pods.
"""

from collections.abc import Mapping
from typing import Any

from parti_operator import names
from parti_operator.children.common import digest
from parti_operator.spec import ClusterSpec
from parti_operator.spec.settings import derived_settings


def pod_spec_hash(cluster: ClusterSpec) -> str:
    """Return a hash of the spec fields that affect pods.

    The hash must be the same in every later release, or the pods of all clusters are replaced at
    once. A new field may be added only if omitting it leaves the hash unchanged.
    """
    times, sidecar, tls = cluster.timeouts, cluster.sidecar, cluster.tls
    later: list[object] = [[tls.enabled, tls.secret]] if tls.is_asked_for else []
    if cluster.settings:
        later.append(dict(cluster.settings))
    if times.patience_ms is not None and (derived := derived_settings(cluster)):
        later.append(derived)
    if cluster.server is not None:
        later.append(cluster.server.container)
    if (entities := cluster.entities) is not None and cluster.http is not None:
        store = [entities.secret, entities.secret_key]
        later.append([cluster.http.port, store, dict(entities.settings), entities.resources])
    mounts = [sidecar.mounts, () if entities is None else entities.mounts]
    if any(mounts):
        later.append(mounts)
    if cluster.restore is not None:  # only until the bootstrap: see `ClusterState.rendered`
        later.append(cluster.restore.hashed)
    return digest(
        [
            cluster.template,
            cluster.mode,
            cluster.available_for_ms,
            [times.drain_ms, times.handover_ms, times.worker_grace_ms],
            sidecar.image if sidecar.names_image else "",
            [sidecar.image_pull_policy, sidecar.resources, sidecar.env, sidecar.log_level],
            cluster.storage.ephemeral,
            cluster.topology_spread,
            *later,
        ]
    )


def template_hash(template: Mapping[str, Any]) -> str:
    """Return a hash of the whole pod template."""
    return digest(template)


def sidecar_image(template: Mapping[str, Any]) -> str:
    """Return the sidecar's image in a pod template, or "" if it has no sidecar."""
    containers = template["spec"].get("initContainers") or ()
    images = (str(one["image"]) for one in containers if one["name"] == names.SIDECAR_CONTAINER)
    return next(images, "")


def with_pods(
    stateful_set: Mapping[str, Any],
    cluster: ClusterSpec,
    template: Mapping[str, Any],
    *,
    slot: str = "",
    marks: Mapping[str, str] | None = None,
) -> dict[str, Any]:
    """Return the StatefulSet with this pod template and the annotations that describe it.

    `slot` is the marker of an active rollout slot. `marks` overrides the computed annotations when
    an old template is kept although the spec has changed.
    """
    metadata = stateful_set["metadata"]
    annotations = {
        **cluster.common_metadata.annotations,
        names.ASKED_HASH_ANNOTATION: pod_spec_hash(cluster),
        names.TEMPLATE_HASH_ANNOTATION: template_hash(template),
        names.SIDECAR_IMAGE_ANNOTATION: sidecar_image(template),
        **({names.ROLLOUT_SLOT_ANNOTATION: slot} if slot else {}),
        **(marks or {}),
    }
    made: dict[str, Any] = {
        **stateful_set,
        "metadata": {**metadata, "annotations": annotations},
        "spec": {**stateful_set["spec"], "template": template},
    }
    annotations[names.SPEC_HASH_ANNOTATION] = digest(made)
    return made
