"""Build the child objects of a PartiCluster as plain dicts for server-side apply. Pure."""

from collections.abc import Collection
from typing import Any

from parti_operator.children.admission import must_be_written, spec_hash
from parti_operator.children.admitted import admitted, body_hash, metadata_hash
from parti_operator.children.anti_affinity import has_default_spread
from parti_operator.children.backups import CRON_JOB_KIND, backup_job, restore_mark
from parti_operator.children.comparing import differs
from parti_operator.children.config_map import config_hash, config_map, config_text, grace_period_s
from parti_operator.children.disruption_budget import disruption_budget
from parti_operator.children.network_policy import network_policy
from parti_operator.children.old_pods import KeptPorts, kept_ports, with_template_of_job
from parti_operator.children.ownership import entries_of_others, has_additions, repaired, takeover
from parti_operator.children.pod_monitor import POD_MONITOR_KIND, pod_monitor
from parti_operator.children.pod_template import pod_template
from parti_operator.children.release_marks import (
    pod_spec_hash,
    sidecar_image,
    template_hash,
    with_pods,
)
from parti_operator.children.services import client_service, headless_service
from parti_operator.children.stateful_set import stateful_set, strategy_patch, with_fallback
from parti_operator.children.tls_files import (
    mode_config_map,
    tls_secret_of,
    tls_secret_of_pod,
    written_mode,
)
from parti_operator.spec import ClusterSpec, CommonMetadata

__all__ = [
    "CRON_JOB_KIND",
    "KeptPorts",
    "admitted",
    "backup_job",
    "body_hash",
    "children",
    "client_service",
    "config_hash",
    "config_map",
    "config_text",
    "differs",
    "disruption_budget",
    "entries_of_others",
    "grace_period_s",
    "has_additions",
    "has_default_spread",
    "headless_service",
    "kept_ports",
    "metadata_hash",
    "must_be_written",
    "network_policy",
    "pod_monitor",
    "pod_spec_hash",
    "pod_template",
    "repaired",
    "restore_mark",
    "sidecar_image",
    "spec_hash",
    "stateful_set",
    "strategy_patch",
    "takeover",
    "template_hash",
    "tls_secret_of",
    "tls_secret_of_pod",
    "with_fallback",
    "with_pods",
    "with_template_of_job",
    "written_mode",
]


def children(  # noqa: PLR0913 - independent facts of one observation, all by keyword
    cluster: ClusterSpec,
    *,
    replicas: int,
    claim_size: str = "",
    claim_cluster_id: str = "",
    claim_metadata: CommonMetadata | None = None,
    config_name: str = "",
    optional_kinds: Collection[str] = (),
    tls_mode: str = "",
    kept: KeptPorts | None = None,
    budget_refresh: str = "",
    beside_policies: bool = False,
) -> list[dict[str, Any]]:
    """Return the children in creation order: the StatefulSet comes after what its pods need.

    The arguments about claims come from the existing claim template. `config_name` names
    the ConfigMap if it is not the cluster's first. `optional_kinds` lists the third-party kinds
    that the API server supports. `tls_mode` is set if members have certificates. The backup CronJob
    is planned separately. `kept` is set during a rolling update, and `budget_refresh` while the
    status of the disruption budget is outdated. `beside_policies` is whether another NetworkPolicy
    restricts the pods' ingress.
    """
    kept = kept or KeptPorts()
    wanted = [
        config_map(cluster, config_name),
        headless_service(cluster),
        client_service(cluster, kept.derived),
        disruption_budget(cluster, replicas, budget_refresh),
    ]
    if tls_mode:
        wanted.append(mode_config_map(cluster, tls_mode))
    if cluster.network_policy:
        policy = network_policy(cluster, kept.derived, kept.closed, beside_others=beside_policies)
        wanted.append(policy)
    if cluster.pod_monitor and POD_MONITOR_KIND in optional_kinds:
        wanted.append(pod_monitor(cluster))
    pods = stateful_set(
        cluster,
        replicas,
        claim_size,
        claim_cluster_id=claim_cluster_id,
        claim_metadata=claim_metadata,
        config_map=config_name,
    )
    return [*wanted, pods]
