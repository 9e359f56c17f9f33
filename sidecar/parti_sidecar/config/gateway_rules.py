"""The consistency checks of the gateway's settings. Each returns an error message or None."""

from collections.abc import Callable
from ipaddress import ip_address

from parti_common.formats.gateway_routes import (
    GatewayProtocol,
    check_evict_path,
    check_grpc_routes,
    check_hook_path,
    check_method,
    routes_from_json,
)
from parti_common.net.addresses import split_address
from parti_sidecar.config.settings import Role, SidecarConfig


def _server_matches_role(config: SidecarConfig) -> str | None:
    if config.gateway_server_url and not config.gateway_routes:
        return "gateway_server_url needs gateway_routes"
    if config.gateway_server_url and config.role is not Role.WORKER:
        return f"gateway_server_url needs role worker: a {config.role} owns no partitions"
    if config.gateway_routes and config.role is Role.WORKER and not config.gateway_server_url:
        return "gateway_routes needs gateway_server_url, or the role router or sender"
    return None


def _has_one_worker(config: SidecarConfig) -> str | None:
    if config.gateway_routes and config.worker_url:
        return "gateway_routes and worker_url exclude each other: a member has one worker"
    return None


def _handover_fits(config: SidecarConfig) -> str | None:
    times = config.gateway_times
    if not config.gateway_server_url or times.closing_ms < config.handover_ms:
        return None
    return (
        f"gateway_finish_ms ({times.finish_ms}) plus gateway_save_ms ({times.reserved_save_ms}) "
        f"must be below handover_ms ({config.handover_ms})"
    )


def _links_are_reachable(config: SidecarConfig) -> str | None:
    link, peer = config.gateway_link_address, config.peer_address
    link_host, peer_host = (ip_address(split_address(each)[0]) for each in (link, peer))
    if not config.gateway_server_url or link_host.is_unspecified or link_host == peer_host:
        return None
    return f"gateway_link_address ({link}) must have the host of peer_address ({peer}), or 0.0.0.0"


def _hooks_hide_no_route(config: SidecarConfig) -> str | None:
    for name in ("gateway_evict_path", "gateway_partitions_path"):
        try:
            check_hook_path(getattr(config, name), routes_from_json(config.gateway_routes))
        except ValueError as error:
            return f"{name}: {error}"
    return None


def _paths_fit_protocol(config: SidecarConfig) -> str | None:
    checks: dict[str, Callable[[str], object]] = {"gateway_evict_path": check_evict_path}
    if config.gateway_protocol is GatewayProtocol.GRPC:
        if config.gateway_partitions_path:
            return "gateway_partitions_path is not available with gateway_protocol grpc"
        checks = {
            "gateway_evict_path": check_method,
            "gateway_health_path": check_method,
            "gateway_routes": lambda routes: check_grpc_routes(routes_from_json(routes)),
        }
    for name, check in checks.items():
        try:
            if value := getattr(config, name):
                check(value)
        except ValueError as error:
            return f"{name} is invalid: {error}"
    return None


# Each check with the settings that it reads besides `gateway_routes`.
CHECKS: dict[Callable[[SidecarConfig], str | None], tuple[str, ...]] = {
    _server_matches_role: ("gateway_server_url", "role"),
    _has_one_worker: ("worker_url",),
    _handover_fits: ("gateway_finish_ms", "gateway_save_ms", "handover_ms"),
    _links_are_reachable: ("gateway_link_address", "peer_address"),
    _hooks_hide_no_route: (),
    _paths_fit_protocol: ("gateway_protocol",),
}
