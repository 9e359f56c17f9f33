"""Build the StatefulSet, which gives members stable names and disks. Pure.

- `Parallel`: a member needs a majority to become ready, so a cluster whose pods start one by one
  would never recover from a full outage.
- The update strategy never lets the controller replace a pod: the operator chooses the next one,
  the leader last. It only decides the revision of created pods (see `plan.rollout.fallback`).
- The claim template is immutable and keeps its original size, cluster ID and common metadata;
  the claims are resized and labelled directly.
- `whenScaled` is always `Retain`, because it covers all pods and all claims. The operator deletes
  the claims of removed members itself.
"""

from collections.abc import Mapping
from typing import Any

from parti_operator import names
from parti_operator.children.common import child
from parti_operator.children.common_metadata import with_record
from parti_operator.children.pod_template import pod_template
from parti_operator.spec import ClusterSpec, CommonMetadata

_ABOVE_ALL_ORDINALS = 10_000


def stateful_set(
    cluster: ClusterSpec,
    replicas: int,
    claim_size: str = "",
    *,
    config_map: str = "",
    claim_cluster_id: str = "",
    claim_metadata: CommonMetadata | None = None,
) -> dict[str, Any]:
    """Build the StatefulSet. The arguments about claims come from the existing one."""
    spec: dict[str, Any] = {
        "replicas": replicas,
        "serviceName": names.headless_service(cluster.ref.name),
        "podManagementPolicy": "Parallel",
        "updateStrategy": {"type": "OnDelete"},
        "selector": {"matchLabels": names.selector_labels(cluster.ref.name)},
        "template": pod_template(cluster, config_map),
    }
    data = _claim_template(cluster, claim_size, claim_cluster_id or cluster.cluster_id)
    claims = [] if cluster.storage.ephemeral else [data]
    claims += [_own_claim(template) for template in cluster.volume_claims]
    if claims:
        common = claim_metadata or cluster.common_metadata
        spec["volumeClaimTemplates"] = [
            {**claim, "metadata": with_record(common, claim["metadata"])} for claim in claims
        ]
        spec["persistentVolumeClaimRetentionPolicy"] = {
            "whenDeleted": cluster.storage.when_deleted.value,
            "whenScaled": "Retain",
        }
    return child(
        cluster,
        kind=("apps/v1", "StatefulSet"),
        name=names.stateful_set(cluster.ref.name),
        component="members",
        body={"spec": spec},
    )


def with_fallback(pods: Mapping[str, Any]) -> dict[str, Any]:
    """Return the StatefulSet changed to create pods from its current revision, not the newest."""
    strategy = {"type": "RollingUpdate", "rollingUpdate": {"partition": _ABOVE_ALL_ORDINALS}}
    return {**pods, "spec": {**pods["spec"], "updateStrategy": strategy}}


def strategy_patch(wanted: Mapping[str, Any], live: Mapping[str, Any] | None) -> dict[str, Any]:
    """Return the merge patch that must precede an apply which returns to OnDelete; {} if none.

    An apply keeps `rollingUpdate` if another manager owns it too, such as a backup tool that has
    restored the StatefulSet. The API server refuses that field beside OnDelete.
    """
    strategy, before = (
        (each or {}).get("spec", {}).get("updateStrategy", {}) for each in (wanted, live)
    )
    if live is None or "rollingUpdate" in strategy or "rollingUpdate" not in before:
        return {}
    changed = {"updateStrategy": {**strategy, "rollingUpdate": None}}
    return {"metadata": {"uid": live["metadata"]["uid"]}, "spec": changed}


def _own_claim(template: Mapping[str, Any]) -> dict[str, Any]:
    return {**template, "spec": {"accessModes": ["ReadWriteOnce"], **template["spec"]}}


def _claim_template(cluster: ClusterSpec, claim_size: str, cluster_id: str) -> dict[str, Any]:
    storage = cluster.storage
    spec: dict[str, Any] = {
        "accessModes": ["ReadWriteOnce"],
        "resources": {"requests": {"storage": claim_size or storage.size}},
    }
    if storage.class_name is not None:
        spec["storageClassName"] = storage.class_name
    return {
        "metadata": {
            "name": names.DATA_VOLUME,
            "labels": {
                **names.selector_labels(cluster.ref.name),
                names.CLUSTER_ID_LABEL: cluster_id,
            },
        },
        "spec": spec,
    }
