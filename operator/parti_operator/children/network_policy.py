"""Build the NetworkPolicy that restricts access to the sidecars' ports. Pure.

A policy applies to the whole pod and closes every port that it does not list. The application must
not be affected, so all ports except the sidecar's stay open. Declared ports are also listed one by
one, because some network plugins ignore `endPort`. The sidecar's HTTP port stays open too, since
probes and metric scrapers come from many sources.
"""

from __future__ import annotations

from typing import Any

from parti_operator import names
from parti_operator.children.common import child
from parti_operator.children.services import application_ports
from parti_operator.spec import ClusterSpec

_PORT_MAX = 65_535


def network_policy(cluster: ClusterSpec) -> dict[str, Any]:
    members = {"podSelector": {"matchLabels": names.selector_labels(cluster.ref.name)}}
    senders = {"podSelector": {"matchLabels": {names.SENDER_LABEL: cluster.ref.name}}}
    operator = {
        "namespaceSelector": {},
        "podSelector": {"matchLabels": {names.NAME_LABEL: names.OPERATOR}},
    }
    admins = [members, operator]
    if cluster.backup is not None:
        admins.append({"podSelector": {"matchLabels": {names.BACKUP_LABEL: cluster.ref.name}}})
    return child(
        cluster.ref,
        kind=("networking.k8s.io/v1", "NetworkPolicy"),
        name=cluster.child_names.network_policy,
        component="network",
        body={
            "spec": {
                "podSelector": {"matchLabels": names.selector_labels(cluster.ref.name)},
                "policyTypes": ["Ingress"],
                "ingress": [
                    {
                        "from": [members, senders],
                        "ports": [_tcp(names.PEER_PORT), _tcp(names.PEER_STREAM_PORT)],
                    },
                    {"from": admins, "ports": [_tcp(names.ADMIN_PORT)]},
                    {
                        "ports": [
                            _tcp(names.HTTP_PORT),
                            *_declared_ports(cluster),
                            *_all_other_ports(),
                        ]
                    },
                ],
            }
        },
    )


def _tcp(port: int) -> dict[str, Any]:
    return {"protocol": "TCP", "port": port}


def _declared_ports(cluster: ClusterSpec) -> list[dict[str, Any]]:
    """Return the numeric ports of the containers and the Service; named ones are duplicates."""
    ports = (*application_ports(cluster.template["spec"]), *cluster.service_ports)
    targets = dict.fromkeys(
        (port.get("protocol", "TCP"), port.get("targetPort") or port["port"]) for port in ports
    )
    return [{"protocol": kind, "port": port} for kind, port in targets if isinstance(port, int)]


def _all_other_ports() -> list[dict[str, Any]]:
    first, last = min(names.SIDECAR_PORTS), max(names.SIDECAR_PORTS)
    return [
        {"protocol": "TCP", "port": 1, "endPort": first - 1},
        {"protocol": "TCP", "port": last + 1, "endPort": _PORT_MAX},
        {"protocol": "UDP", "port": 1, "endPort": _PORT_MAX},
        {"protocol": "SCTP", "port": 1, "endPort": _PORT_MAX},
    ]
