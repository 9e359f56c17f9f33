"""The gateway of a local cluster: `parti dev up --gateway` and each member's flags."""

from __future__ import annotations

from collections.abc import Sequence

import click

from parti_cli.dev.state import ClusterState, MemberState
from parti_common.formats.gateway_routes import routes_from_flags, routes_to_json

__all__ = ["check_worker", "gateway_flags", "gateway_option", "has_gateway", "member_gateway_flags"]

_ROUTES = "--gateway-routes"

gateway_option = click.option(
    "--gateway",
    "routes",
    multiple=True,
    metavar="ROUTE",
    help="The worker is an HTTP, WebSocket or gRPC server on $PORT, behind a gateway with this "
    "route, such as '/docs/{key}' or '/api,header=X-Tenant' (also query=, cookie=, pattern=, "
    "timeout=, sameSite=, mint, local); may be repeated. gRPC needs --set gateway_protocol=grpc. "
    "Other options: --set gateway_save_ms=1s.",
)


def gateway_flags(routes: Sequence[str]) -> list[str]:
    """Return the flags that turn the gateway on in every sidecar; none without routes."""
    try:
        return [_ROUTES, routes_to_json(routes_from_flags(routes))] if routes else []
    except ValueError as error:
        raise click.BadParameter(str(error), param_hint="--gateway") from None


def check_worker(routes: Sequence[str], command: Sequence[str], http_path: str | None) -> None:
    """Raise UsageError if `--gateway` does not fit the other options."""
    if routes and not command:
        raise click.UsageError("--gateway needs a --worker")
    if routes and http_path:
        raise click.UsageError("--gateway and --http exclude each other: a member has one worker")


def has_gateway(state: ClusterState) -> bool:
    """Return whether the cluster's sidecars run gateways."""
    return _ROUTES in state.arguments


def member_gateway_flags(state: ClusterState, member: MemberState) -> list[str]:
    """Return the member's gateway addresses as flags; links use the port below the clients'."""
    host, _, port = member.addresses.gateway.rpartition(":")
    link_address = f"{host}:{int(port) - 1 if state.base_port else 0}"
    flags = ["--gateway-address", member.addresses.gateway, "--gateway-link-address", link_address]
    if not {"router", "sender"} & set(member.arguments):
        flags += ["--gateway-server-url", f"http://localhost:{member.worker_port}"]
    return flags
