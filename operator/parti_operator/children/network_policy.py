"""Build the NetworkPolicy that restricts access to the sidecars' ports. Pure.

A policy applies to the whole pod and closes every port that it does not list. So all ports except
the sidecar's are opened: to everyone, or to the cluster's pods and `networkPolicy.from`. Declared
ports are also listed one by one, because some network plugins ignore `endPort`. The sidecar's HTTP
port is always open to everyone, since probes and metric scrapers come from many sources.

Policies add up. So beside another policy, which has already closed the application's ports, this
one opens them only to `networkPolicy.from`, if that is set.

An HTTP worker and the server behind a gateway are closed to all, since a direct request would
bypass the key's owner. Only an entry in `service.ports` opens that port.
"""

from collections.abc import Collection
from itertools import pairwise
from typing import Any

from parti_operator import names
from parti_operator.children.common import child
from parti_operator.children.services import Ports, default_ports, private_port
from parti_operator.spec import ClusterSpec
from parti_operator.spec.template_rules import running_containers

_PORT_MAX = 65_535


def network_policy(
    cluster: ClusterSpec,
    derived: Ports | None = None,
    kept_closed: Collection[int] = (),
    *,
    beside_others: bool = False,
) -> dict[str, Any]:
    """Build the policy. `old_pods` supplies the ports during a rolling update."""
    closed = {*names.SIDECAR_PORTS, *kept_closed}
    if cluster.gateway is not None:
        closed.add(names.GATEWAY_LINK_PORT)
    if (server := private_port(cluster)) is not None:
        closed.add(server)
    members = {"podSelector": {"matchLabels": names.selector_labels(cluster.ref.name)}}
    senders = {"podSelector": {"matchLabels": {names.SENDER_LABEL: cluster.ref.name}}}
    operator = {
        "namespaceSelector": {},
        "podSelector": {"matchLabels": {names.NAME_LABEL: names.OPERATOR}},
    }
    admins = [members, operator]
    if cluster.backup is not None:
        admins.append({"podSelector": {"matchLabels": {names.BACKUP_LABEL: cluster.ref.name}}})
    has_links = cluster.gateway is not None or names.GATEWAY_LINK_PORT in kept_closed
    peer_ports = [names.PEER_PORT, *([names.GATEWAY_LINK_PORT] if has_links else [])]
    application = [*_declared_ports(cluster, derived), *_all_other_ports(closed)]
    open_rules: list[dict[str, Any]] = [{"ports": [_tcp(names.HTTP_PORT), *application]}]
    if cluster.application_peers is not None:
        # The members keep `from` from being empty, which would admit everyone.
        limited = {"from": [members, *cluster.application_peers], "ports": application}
        open_rules = [{"ports": [_tcp(names.HTTP_PORT)]}, limited]
    elif beside_others:
        host = [] if cluster.entities is None else [_tcp(names.HOST_PORT)]
        open_rules = [{"ports": [_tcp(names.HTTP_PORT), *host]}]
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
    """Return the ports of the containers and the Service, by their numbers."""
    host = () if cluster.entities is None else ({"port": names.HOST_PORT},)
    of_containers = default_ports(cluster) if derived is None else derived
    containers = running_containers(cluster.template["spec"])
    declared = (port for container in containers for port in container.get("ports") or ())
    numbers = {port.get("name"): port["containerPort"] for port in declared}
    targets = (
        (port.get("protocol", "TCP"), port.get("targetPort") or port["port"])
        for port in (*of_containers, *cluster.service_ports, *host)
    )
    resolved = dict.fromkeys((kind, numbers.get(port, port)) for kind, port in targets)
    return [{"protocol": kind, "port": port} for kind, port in resolved if isinstance(port, int)]


def _all_other_ports(closed: Collection[int]) -> list[dict[str, Any]]:
    """Return ranges of all ports except the closed ones."""
    return [
        *(
            {"protocol": "TCP", "port": below + 1, "endPort": above - 1}
            for below, above in pairwise((0, *sorted(closed), _PORT_MAX + 1))
            if below + 1 < above
        ),
        {"protocol": "UDP", "port": 1, "endPort": _PORT_MAX},
        {"protocol": "SCTP", "port": 1, "endPort": _PORT_MAX},
    ]
