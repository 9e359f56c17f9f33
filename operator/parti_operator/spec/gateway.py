"""Parse and validate `spec.gateway`, and translate it into variables of the sidecar. Pure."""

from collections.abc import Iterator, Mapping
from typing import Any, Final

from parti_common.formats.gateway_routes import (
    GatewayProtocol,
    Route,
    check_evict_path,
    check_grpc_routes,
    check_hook_path,
    check_method,
    routes_from_objects,
    routes_to_json,
)
from parti_common.gateway_times import derive_gateway_times
from parti_operator import names
from parti_operator.spec.problems import Problem
from parti_operator.spec.reading import Section
from parti_operator.spec.settings import read_server, text_variables
from parti_operator.spec.template_rules import running_containers
from parti_operator.spec.values import ClusterSpec, Gateway

_TIME_MS_MAX: Final = 3_600_000
# The variable and the lowest value of each duration.
_TIMES: Final = {
    "finishTime": ("PARTI_GATEWAY_FINISH_MS", 0),
    "saveTime": ("PARTI_GATEWAY_SAVE_MS", 0),
    "waitTime": ("PARTI_GATEWAY_WAIT_MS", 1),
}
_PATHS: Final = {
    "evictPath": "PARTI_GATEWAY_EVICT_PATH",
    "partitionsPath": "PARTI_GATEWAY_PARTITIONS_PATH",
    "healthPath": "PARTI_GATEWAY_HEALTH_PATH",
}
_HOOKS: Final = ("evictPath", "partitionsPath")
HOOK_VARIABLES: Final = frozenset(_PATHS[field] for field in _HOOKS)
_REQUESTS_MAX: Final = 1_000_000
_LIMITS: Final = {
    "maxRequests": "PARTI_GATEWAY_REQUESTS_MAX",
    "maxRequestsPerKey": "PARTI_GATEWAY_REQUESTS_PER_KEY_MAX",
}
_PROTOCOL: Final = "PARTI_GATEWAY_PROTOCOL"
_SERVER_URL: Final = "PARTI_GATEWAY_SERVER_URL"
_LINK_ADDRESS: Final = "PARTI_GATEWAY_LINK_ADDRESS"
_ADDRESS: Final = "PARTI_GATEWAY_ADDRESS"


def read_gateway(spec: Section) -> Gateway | None:
    """Return `spec.gateway`, or None if it is absent. Raises InvalidSpecError."""
    if not spec.has("gateway"):
        return None
    if spec.has("http"):
        raise spec.refusal("gateway", "cannot be used with http: remove one of them")
    given = spec.section("gateway")
    times = _times(given)
    server, routes = read_server(spec, "gateway"), _routes(given)
    protocol = given.choice("protocol", GatewayProtocol) if given.has("protocol") else None
    speaks_grpc = protocol is GatewayProtocol.GRPC
    _check_hooks(given, routes, speaks_grpc=speaks_grpc)
    return Gateway(
        speaks_grpc=speaks_grpc,
        forgets=_is_on(given, "noStaleState") or any(map(given.has, _HOOKS)),
        allows_key_change=_is_on(given, "allowKeyChange"),
        server=server,
        routes=routes,
        closing_ms=derive_gateway_times(
            finish_ms=times.get("finishTime"), save_ms=times.get("saveTime")
        ).closing_ms,
        settings=(
            (names.GATEWAY_ROUTES_VARIABLE, routes_to_json(routes)),
            (_SERVER_URL, f"http://127.0.0.1:{server.port}"),
            (_ADDRESS, f"0.0.0.0:{names.GATEWAY_PORT}"),
            (_LINK_ADDRESS, f"0.0.0.0:{names.GATEWAY_LINK_PORT}"),
            *((_TIMES[field][0], str(value)) for field, value in times.items()),
            *text_variables(given, _PATHS),
            *([(_PROTOCOL, GatewayProtocol.GRPC.value)] if speaks_grpc else []),
            *_operation_variables(given),
        ),
    )


def sender_settings(gateway: Gateway) -> dict[str, str]:
    """Return the gateway's variables for a sender, which has no server and listens on loopback."""
    of_owners = {_SERVER_URL, _LINK_ADDRESS, *_LIMITS.values(), *_PATHS.values()}
    kept = {name: value for name, value in gateway.settings if name not in of_owners}
    return {**kept, _ADDRESS: f"127.0.0.1:{names.GATEWAY_PORT}"}


def _is_on(given: Section, field: str) -> bool:
    return given.has(field) and given.flag(field)


def _operation_variables(given: Section) -> Iterator[tuple[str, str]]:
    if _is_on(given, "accessLog"):
        yield "PARTI_GATEWAY_ACCESS_LOG", "true"
    for field in filter(given.has, _LIMITS):
        yield _LIMITS[field], str(given.number(field, 1, _REQUESTS_MAX))


def _times(given: Section) -> dict[str, int]:
    return {
        field: given.duration_ms(field, low_ms, _TIME_MS_MAX)
        for field, (_, low_ms) in _TIMES.items()
        if given.has(field)
    }


def _routes(given: Section) -> tuple[Route, ...]:
    try:
        routes = routes_from_objects([row.value for row in given.objects("routes")])
    except ValueError as error:
        raise given.refusal("routes", str(error)) from None
    if not routes:
        raise given.refusal("routes", "must contain a route, such as {path: '/docs/{key}'}")
    return routes


def _check_hooks(given: Section, routes: tuple[Route, ...], *, speaks_grpc: bool) -> None:
    """Reject hook paths and routes with which the sidecar would not start."""
    if speaks_grpc:
        _check_grpc(given, routes)
    for field in filter(given.has, _HOOKS):
        path = given.text(field)
        try:
            has_key = field == "evictPath" and not speaks_grpc
            check_hook_path(check_evict_path(path) if has_key else path, routes)
        except ValueError as error:
            raise given.refusal(field, str(error)) from None


def _check_grpc(given: Section, routes: tuple[Route, ...]) -> None:
    if given.has("partitionsPath"):
        raise given.refusal("partitionsPath", "is not available with the protocol grpc: remove it")
    for field in filter(given.has, ("routes", "evictPath", "healthPath")):
        try:
            check_grpc_routes(routes) if field == "routes" else check_method(given.text(field))
        except ValueError as error:
            raise given.refusal(field, str(error)) from None


def gateway_problems(cluster: ClusterSpec) -> list[Problem]:
    """Return the conflicts of the gateway with the handover timeout and with the Service."""
    gateway = cluster.gateway
    if gateway is None:
        return []
    found = list(_service_problems(cluster, gateway.server.port))
    if gateway.closing_ms >= cluster.timeouts.handover_ms:
        text = (
            f"and saveTime together ({gateway.closing_ms} ms) must be below timeouts.handover"
            f" ({cluster.timeouts.handover_ms} ms)"
        )
        found.append(Problem("spec.gateway.finishTime", text))
    return found


def _service_problems(cluster: ClusterSpec, server_port: int) -> Iterator[Problem]:
    """Yield a problem if the Service would bypass the gateway, or would not lead to it."""
    declared = [
        port
        for container in running_containers(cluster.template["spec"])
        for port in container.get("ports") or ()
        if _is_tcp(port)
    ]
    if not cluster.service_ports:
        numbers = {port["containerPort"] for port in declared} - {server_port}
        if names.GATEWAY_SERVICE_PORT in numbers:
            text = "is required, because a container and the gateway need port 80 of the Service"
            yield Problem("spec.service.ports", text)
        return
    server = {port.get("name") for port in declared if port["containerPort"] == server_port}
    targets = {
        at: port.get("targetPort") or port["port"]
        for at, port in enumerate(cluster.service_ports)
        if _is_tcp(port)
    }
    bypassing = [at for at, target in targets.items() if target in {server_port, *server}]
    for at in bypassing:
        text = f"{targets[at]} is the server's port, behind the gateway: use {names.GATEWAY_PORT}"
        yield Problem(f"spec.service.ports[{at}].targetPort", text)
    if not bypassing and names.GATEWAY_PORT not in targets.values():
        text = f"must lead to the gateway: give one port the targetPort {names.GATEWAY_PORT}"
        yield Problem("spec.service.ports", text)


def _is_tcp(port: Mapping[str, Any]) -> bool:
    return port.get("protocol") in {None, "TCP"}
