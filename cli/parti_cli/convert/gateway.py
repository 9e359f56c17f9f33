"""Put the gateway in front of the Deployment's server, and patch its Services. Pure."""

import re
from collections.abc import Iterator, Sequence
from typing import Final

from parti_cli.convert.draft import Draft, Switch
from parti_cli.convert.manifests import Object
from parti_cli.convert.source import Source, name_of
from parti_common.formats.gateway_routes import (
    Route,
    check_evict_path,
    check_grpc_routes,
    check_hook_path,
    check_method,
    routes_from_objects,
)
from parti_common.kube.clusters import CLUSTER_LABEL, GATEWAY_PORT, GATEWAY_SERVICE_PORT
from parti_common.kube.stop_hooks import WAITING_HOOK, skips_handover

__all__ = ["add_forgetting", "add_gateway"]

_GATEWAY: Final = ("spec", "gateway")
_PROBES: Final = ("readinessProbe", "livenessProbe", "startupProbe")
_HTTP2: Final = ("grpc", "kubernetes.io/h2c")
# The names of options and variables that say where a server listens.
_LISTENS: Final = re.compile(
    r"(?i).*(?:bind|listen).*|-[bh]|-*(?:(?:grpc|http|server)[-_.])?(?:host|addr|address)"
)


def add_gateway(
    draft: Draft, source: Source, routes: Sequence[Route], port: int | None, container: str
) -> None:
    """Add `spec.gateway`. Raises ValueError if the server's port or container is in doubt."""
    port = port or _only_port(draft, source)
    server = _server(draft, port, container)
    gateway: Object = {"port": port}
    draft.spec["gateway"] = gateway
    if len(draft.pod["containers"]) > 1:
        gateway["container"] = server["name"]
    if _speaks_grpc(draft, source, server, port):
        check_grpc_routes(routes)
        text = "A probe or a port's name says that the server speaks gRPC. HTTP/1.1 passes too."
        draft.write((*_GATEWAY, "protocol"), "grpc", text)
    gateway["routes"] = [route.as_object() for route in routes]
    if routes[-1].path != "/":
        gateway["routes"].append({"path": "/", "local": True})
        routes_from_objects(gateway["routes"])  # there may be too many now
        text = "The pod that receives a request for any other path answers it, as before."
        draft.comments[*_GATEWAY, "routes", len(routes)] = text
    if any(number == GATEWAY_SERVICE_PORT != port for number, _ in _ports(draft.containers)):
        ports = [{"name": "gateway", "port": GATEWAY_SERVICE_PORT, "targetPort": GATEWAY_PORT}]
        text = "A container has port 80 too, which the operator's Service gives to the gateway."
        draft.write(("spec", "service", "ports"), ports, text)
    _check_server(draft, server, port)
    _patch_services(draft, source, port)


def add_forgetting(draft: Draft, fields: Object) -> None:
    """Add the gateway's fields that say how the server forgets a key. Raises ValueError."""
    gateway = draft.spec["gateway"]
    speaks_grpc = gateway.get("protocol") == "grpc"
    if speaks_grpc and "partitionsPath" in fields:
        raise ValueError("--partitions-path is not available for a gRPC server: use --evict-path")
    if path := fields.get("evictPath"):
        (check_method if speaks_grpc else check_evict_path)(path)
    for name in fields.keys() & {"evictPath", "partitionsPath"}:
        check_hook_path(fields[name], routes_from_objects(gateway["routes"]))
    gateway.update(fields)


def _is_tcp(port: Object) -> bool:
    return bool(port.get("protocol", "TCP") == "TCP")


def _ports(containers: Sequence[Object]) -> list[tuple[int, str]]:
    """Return the number and the name of each TCP port that the containers declare."""
    declared = (port for each in containers for port in each.get("ports", ()))
    return [(port["containerPort"], port.get("name", "")) for port in declared if _is_tcp(port)]


def _number(port: int | str, containers: Sequence[Object]) -> int | None:
    """Return the number of a port, or None if no container declares its name."""
    named = (number for number, name in _ports(containers) if name == port)
    return port if isinstance(port, int) else next(named, None)


def _target(port: Object) -> int | str:
    target: int | str = port.get("targetPort") or port["port"]
    return target


def _targets(draft: Draft, service: Object) -> Iterator[tuple[Object, int | None]]:
    """Yield each TCP port of a Service, with the number of the pod's port to which it leads."""
    for port in filter(_is_tcp, service["spec"].get("ports", ())):
        yield port, _number(_target(port), draft.containers)


def _probes(container: Object) -> Iterator[tuple[str, Object, int | None]]:
    """Yield the type, the request and the port's number of each probe that uses the network."""
    for probe in (container.get(name, {}) for name in _PROBES):
        for kind in ("httpGet", "tcpSocket", "grpc"):
            if kind in probe:
                yield kind, probe[kind], _number(probe[kind]["port"], [container])


def _only_port(draft: Draft, source: Source) -> int:
    """Return the only port that the Services lead to, or else that the containers declare.

    A probe is no evidence, because many servers answer probes on a port of their own.
    """
    served = {number for each in source.services for _, number in _targets(draft, each) if number}
    found = sorted(served or {number for number, _ in _ports(draft.pod["containers"])})
    if len(found) == 1:
        return found[0]
    doubt = f"it may be {' or '.join(map(str, found))}" if found else "the pod declares no TCP port"
    raise ValueError(f"cannot tell the server's port, because {doubt}: name it with --port")


def _server(draft: Draft, port: int, name: str) -> Object:
    containers: list[Object] = draft.pod["containers"]
    declaring = [each for each in containers if port in dict(_ports([each]))]
    probed = [each for each in containers if any(at == port for *_, at in _probes(each))]
    found = declaring or probed or containers
    if name:
        found = [each for each in containers if each["name"] == name]
    if len(found) == 1:
        return found[0]
    doubt = (
        f"there is no container {name}" if name else f"cannot tell which container has port {port}"
    )
    known = ", ".join(each["name"] for each in containers)
    raise ValueError(f"{doubt}: name one of {known} with --container")


def _speaks_grpc(draft: Draft, source: Source, server: Object, port: int) -> bool:
    ports = [each for one in source.services for each, at in _targets(draft, one) if at == port]
    names = [each.get("name", "") for each in ports] + [dict(_ports([server])).get(port, "")]
    return (
        any(kind == "grpc" and at == port for kind, _, at in _probes(server))
        or any(each.get("appProtocol") in _HTTP2 for each in ports)
        or any(name.startswith("grpc") and not name.startswith("grpc-web") for name in names)
    )


def _check_server(draft: Draft, server: Object, port: int) -> None:
    """Name what keeps the gateway from calling the server, or from being its only client."""
    subject = f"The container {server['name']}"
    if any(each.get("scheme") == "HTTPS" and at == port for _, each, at in _probes(server)):
        draft.refusals.append(
            f"{subject} is probed with HTTPS at port {port}, but the gateway speaks no TLS. Let an "
            "Ingress terminate TLS, and name a port for plain HTTP with --port."
        )
    if skips_handover(server):
        draft.warnings.append(
            f"{subject} has a preStop hook that does not wait for the handover, so the operator "
            f"will refuse it. If the image has sh and curl, write `{WAITING_HOOK}`."
        )
    for variable in _pod_address_variables(server):
        draft.warnings.append(
            f"{subject} seems to listen only at the pod's address, through the variable "
            f"{variable}, but the gateway calls 127.0.0.1. If so, let it listen at 0.0.0.0."
        )
    if server.get("envFrom") and not any(each["name"] == "PORT" for each in server.get("env", ())):
        draft.warnings.append(
            f"{subject} gets the variable PORT={port}, which overrides one from its envFrom. If "
            "that has another PORT, name it in env too."
        )


def _pod_address_variables(server: Object) -> Iterator[str]:
    """Yield the variables with the pod's address that seem to say where the server listens.

    Many servers only advertise that address, so a name or an option must suggest listening.
    """
    env = server.get("env", ())
    settings = [f"{each['name']}={each.get('value', '')}" for each in env]
    text = " ".join(map(str, [*server.get("command", ()), *server.get("args", ()), *settings]))
    for each in env:
        if each.get("valueFrom", {}).get("fieldRef", {}).get("fieldPath") == "status.podIP":
            name = each["name"]
            uses = re.findall(rf"([\w.-]+)[= ]+[^\s=$]*\$[({{]?{re.escape(name)}\b", text)
            if any(_LISTENS.fullmatch(setting) for setting in (name, *uses)):
                yield name


def _port_patches(ports: list[Object], switched: list[Object]) -> tuple[list[Object], list[Object]]:
    """Return the patches of a Service's ports that lead to the gateway, and back.

    Kubernetes merges ports by number and ignores the protocol. So if a switched port shares its
    number, the patches replace the whole list.
    """
    numbers = [each["port"] for each in ports]
    if all(numbers.count(each["port"]) == 1 for each in switched):
        return (
            [{"port": each["port"], "targetPort": GATEWAY_PORT} for each in switched],
            [{"port": each["port"], "targetPort": _target(each)} for each in switched],
        )
    new = [{**each, "targetPort": GATEWAY_PORT} if each in switched else each for each in ports]
    return [*new, {"$patch": "replace"}], [*ports, {"$patch": "replace"}]


def _patch_services(draft: Draft, source: Source, port: int) -> None:
    """Record a strategic merge patch that leads each Service to the new pods."""
    for service in source.services:
        name, selector = name_of(service), service["spec"]["selector"]
        new: Object = {"selector": {**dict.fromkeys(selector), CLUSTER_LABEL: draft.name}}
        old: Object = {"selector": {**selector, CLUSTER_LABEL: None}}
        if ports := [each for each, at in _targets(draft, service) if at == port]:
            new["ports"], old["ports"] = _port_patches(service["spec"]["ports"], ports)
        draft.switches.append(Switch(name, {"spec": new}, {"spec": old}))
        if ports and service["spec"].get("clusterIP") == "None":
            draft.warnings.append(
                f"The Service {name} is headless, so its clients choose the pods' port themselves. "
                f"Let them use {GATEWAY_PORT} instead of {port}, or they bypass the gateway."
            )
    if not any("ports" in each.patch["spec"] for each in draft.switches):
        draft.warnings.append(
            f"No Service in the input leads to port {port} of these pods, so none is switched to "
            f"the gateway. Give yours the selector `{draft.selector}` and the targetPort "
            f"{GATEWAY_PORT}, or use the operator's Service {draft.spec['names']['service']}."
        )
