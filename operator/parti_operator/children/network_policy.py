"""Build the NetworkPolicy that restricts access to the sidecars' ports. Pure.

A policy applies to the whole pod and closes every port that it does not list. So all ports except
the sidecar's are opened: to everyone, or to the cluster's pods and `networkPolicy.from`. Declared
ports are also listed one by one, because some network plugins ignore `endPort`. The sidecar's HTTP
port is always open to everyone, since probes and metric scrapers come from many sources.

The server behind a gateway is closed to all: a direct request would bypass the key's owner.
"""

from __future__ import annotations

from collections.abc import Collection
from itertools import pairwise
from typing import Any

from parti_operator import names
from parti_operator.children.common import child
from parti_operator.children.services import Ports, default_ports
from parti_operator.spec import ClusterSpec

_PORT_MAX = 65_535


def network_policy(
    cluster: ClusterSpec, derived: Ports | None = None, kept_closed: Collection[int] = ()
) -> dict[str, Any]:
    """Build the policy. `old_pods` supplies the other arguments during a rolling update."""
    closed = {*names.SIDECAR_PORTS, *kept_closed}
    if cluster.gateway is not None:
        closed |= {names.GATEWAY_LINK_PORT, cluster.gateway.server.port}
    members = {"podSelector": {"matchLabels": names.selector_labels(cluster.ref.name)}}
    senders = {"podSelector": {"matchLabels": {names.SENDER_LABEL: cluster.ref.name}}}
    operator = {
        "namespaceSelector": {},
        "podSelector": {"matchLabels": {names.NAME_LABEL: names.OPERATOR}},
    }
    admins = [members, operator]
    if cluster.backup is not None:
        admins.append({"podSelector": {"matchLabels": {names.BACKUP_LABEL: cluster.ref.name}}})
    links = closed & {names.GATEWAY_LINK_PORT}
    peer_ports = [names.PEER_PORT, *links]
    application = [*_declared_ports(cluster, derived), *_all_other_ports(closed)]
    open_rules: list[dict[str, Any]] = [{"ports": [_tcp(names.HTTP_PORT), *application]}]
    if cluster.application_peers is not None:
        # The members keep `from` from being empty, which would admit everyone.
        limited = {"from": [members, *cluster.application_peers], "ports": application}
        open_rules = [{"ports": [_tcp(names.HTTP_PORT)]}, limited]
    return child(
        cluster,
        kind=("networking.k8s.io/v1", "NetworkPolicy"),
        name=cluster.child_names.network_policy,
        component="network",
        body={
            "spec": {
                "podSelector": {"matchLabels": names.selector_labels(cluster.ref.name)},
                "policyTypes": ["Ingress"],
                "ingress": [
                    {"from": [members, senders], "ports": [_tcp(port) for port in peer_ports]},
                    {"from": admins, "ports": [_tcp(names.ADMIN_PORT)]},
                    *open_rules,
                ],
            }
        },
    )


def _tcp(port: int) -> dict[str, Any]:
    return {"protocol": "TCP", "port": port}


def _declared_ports(cluster: ClusterSpec, derived: Ports | None) -> list[dict[str, Any]]:
    """Return the numeric ports of the containers and the Service; named ones are duplicates."""
    host = () if cluster.entities is None else ({"port": names.HOST_PORT},)
    of_containers = default_ports(cluster) if derived is None else derived
    ports = (*of_containers, *cluster.service_ports, *host)
    targets = dict.fromkeys(
        (port.get("protocol", "TCP"), port.get("targetPort") or port["port"]) for port in ports
    )
    return [{"protocol": kind, "port": port} for kind, port in targets if isinstance(port, int)]


def _all_other_ports(closed: Collection[int]) -> list[dict[str, Any]]:
    """Return ranges of all ports except the sidecar's and that of the server behind a gateway."""
    return [
        *(
            {"protocol": "TCP", "port": below + 1, "endPort": above - 1}
            for below, above in pairwise((0, *sorted(closed), _PORT_MAX + 1))
            if below + 1 < above
        ),
        {"protocol": "UDP", "port": 1, "endPort": _PORT_MAX},
        {"protocol": "SCTP", "port": 1, "endPort": _PORT_MAX},
    ]
