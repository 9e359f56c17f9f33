"""What tells a change of people from one of the operator's release, on the StatefulSet. Pure.

Marks on the StatefulSet say what its pod template was made of: a hash of the part of the spec that
pods depend on, a hash of the whole template, and the image of the sidecar, which an admission
webhook may have changed in the template itself. A release cannot change the first one. The pods do
not know of this: a mark in their template would replace them.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from parti_operator import names
from parti_operator.children.common import digest
from parti_operator.spec import ClusterSpec


def pod_spec_hash(cluster: ClusterSpec) -> str:
    """Changes when people ask for other pods. It must be the same in every later release, or the
    pods of all clusters are replaced at once: fields may only be added here if absent ones leave
    the hash as it is.
    """
    times, sidecar, tls = cluster.timeouts, cluster.sidecar, cluster.tls
    later: list[object] = [[tls.enabled, tls.secret]] if tls.is_asked_for else []
    if cluster.settings:
        later.append(dict(cluster.settings))
    if cluster.http is not None:
        later.append(cluster.http.container)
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
    """Changes with anything in the pod template."""
    return digest(template)


def sidecar_image(template: Mapping[str, Any]) -> str:
    """The image of the sidecar in a pod template; "" without one."""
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
    """The StatefulSet with this pod template and its marks; `turn`: how the release came to it;
    `marks`: those of a template that stays, whatever the spec asks for by now.
    """
    metadata = stateful_set["metadata"]
    annotations = {
        names.ASKED_HASH_ANNOTATION: pod_spec_hash(cluster),
        names.TEMPLATE_HASH_ANNOTATION: template_hash(template),
        names.SIDECAR_IMAGE_ANNOTATION: sidecar_image(template),
        **({names.TURN_ANNOTATION: slot} if slot else {}),
        **(marks or {}),
    }
    made: dict[str, Any] = {
        **stateful_set,
        "metadata": {**metadata, "annotations": annotations},
        "spec": {**stateful_set["spec"], "template": template},
    }
    annotations[names.SPEC_HASH_ANNOTATION] = digest(made)
    return made
