"""Build the PodMonitor through which the Prometheus operator scrapes the members. Pure."""

from typing import Any

from parti_operator import names
from parti_operator.children.common import child
from parti_operator.spec import ClusterSpec

POD_MONITOR_KIND = "PodMonitor"


def pod_monitor(cluster: ClusterSpec) -> dict[str, Any]:
    """Build the PodMonitor for the sidecars and, with entities, their hosts."""
    ports = [names.HTTP_PORT_NAME, *(() if cluster.entities is None else (names.HOST_PORT_NAME,))]
    return child(
        cluster,
        kind=("monitoring.coreos.com/v1", POD_MONITOR_KIND),
        name=cluster.child_names.pod_monitor,
        component="metrics",
        own_labels=cluster.pod_monitor_labels,
        body={
            "spec": {
                "selector": {"matchLabels": names.selector_labels(cluster.ref.name)},
                "podTargetLabels": [names.CLUSTER_LABEL],
                "podMetricsEndpoints": [{"port": port, "path": "/metrics"} for port in ports],
            }
        },
    )
