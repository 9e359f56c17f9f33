"""Build the two Services: one for member discovery, one in front of the application. Pure.

The members' Service is headless and publishes unready pods, because the members of a starting
cluster must find each other to become ready.

The client Service exposes the application's ports, except the one that only the sidecar may call. A
gateway takes that port's place. If the Service is of type ClusterIP, it also exposes the sidecar's
admin API (for the CLI's port-forward) and its HTTP port with the metrics.
"""

from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from parti_operator import names
from parti_operator.children.common import child
from parti_operator.spec import ClusterSpec, ServiceType
from parti_operator.spec.template_rules import running_containers

_SERVICE = ("v1", "Service")

Ports = Sequence[dict[str, Any]]


def headless_service(cluster: ClusterSpec) -> dict[str, Any]:
    """Build the headless Service that gives every member a DNS name, whether ready or not."""
    return child(
        cluster,
        kind=_SERVICE,
        name=names.headless_service(cluster.ref.name),
        component="peers",
        body={
            "spec": {
                "clusterIP": "None",
                "publishNotReadyAddresses": True,
                "selector": names.selector_labels(cluster.ref.name),
                "ports": [_sidecar_port(names.PEER_PORT_NAME, names.PEER_PORT)],
            }
        },
    )


def client_service(cluster: ClusterSpec, derived: Ports | None = None) -> dict[str, Any]:
    """Build the Service for all ready pods, any of which can forward a request to the owner.

    During a rolling update, `derived` replaces the default ports (see `old_pods`).
    """
    named = [{**_port(each["name"], each["port"]), **each} for each in cluster.service_ports]
    ports = named or (default_ports(cluster) if derived is None else list(derived))
    if cluster.service_type is ServiceType.CLUSTER_IP:
        ports.append(_sidecar_port(names.ADMIN_PORT_NAME, names.ADMIN_PORT))
        ports.append(_sidecar_port(names.HTTP_PORT_NAME, names.HTTP_PORT, "http"))
    return child(
        cluster,
        kind=_SERVICE,
        name=cluster.child_names.service,
        component="clients",
        annotations=cluster.service_annotations,
        own_labels=cluster.service_labels,
        body={
            "spec": {
                "type": cluster.service_type.value,
                "selector": names.selector_labels(cluster.ref.name),
                "ports": ports,
                **cluster.service_policies,
            }
        },
    )


def default_ports(cluster: ClusterSpec) -> list[dict[str, Any]]:
    """Return the Service's ports if the spec lists none: the gateway's and the containers'."""
    server, declared = (private_port(cluster), "TCP"), _application_ports(cluster.template["spec"])
    ports = [port for port in declared if (port["port"], port["protocol"]) != server]
    if cluster.gateway is None:
        return ports
    protocol = "kubernetes.io/h2c" if cluster.gateway.speaks_grpc else "http"
    gateway = _sidecar_port(names.GATEWAY_PORT_NAME, names.GATEWAY_PORT, protocol)
    return [{**gateway, "port": names.GATEWAY_SERVICE_PORT}, *ports]


def private_port(cluster: ClusterSpec) -> int | None:
    """Return the port of an HTTP worker or a gateway's server, which trusts every caller.

    Entities are often mounted in a public web server, and know their host by a secret.
    """
    server = cluster.server
    return None if server is None or cluster.entities is not None else server.port


def _application_ports(pod: Mapping[str, Any]) -> Iterator[dict[str, Any]]:
    """Yield each container port once, with a generated name if its own is missing or taken."""
    seen: set[tuple[int, str]] = set()
    taken = {names.ADMIN_PORT_NAME, names.HTTP_PORT_NAME}
    for container in running_containers(pod):
        for port in container.get("ports") or ():
            number, protocol = port["containerPort"], port.get("protocol") or "TCP"
            if (number, protocol) in seen:
                continue
            name = port.get("name")
            if not name or name in taken:
                name = generated_name(number, protocol)
            seen.add((number, protocol))
            taken.add(name)
            yield _port(name, number, protocol)


def generated_name(number: int, protocol: str) -> str:
    """Return the name of a Service's port that cannot have the name of its container's port."""
    return f"port-{number}-{protocol.lower()}"


def _sidecar_port(name: str, number: int, application_protocol: str = "tcp") -> dict[str, Any]:
    """Build a port of the sidecar. `tcp` makes a service mesh forward its bytes unparsed."""
    return {**_port(name, number), "appProtocol": application_protocol}


def _port(name: str, number: int, protocol: str = "TCP") -> dict[str, Any]:
    return {"name": name, "port": number, "targetPort": number, "protocol": protocol}
