"""The gateway of a local cluster: `parti dev up --gateway` and each member's flags."""

from collections.abc import Sequence
from itertools import pairwise

import click

from parti_cli.dev.state import ClusterState, MemberState
from parti_common.formats.gateway_routes import routes_from_flags, routes_to_json

__all__ = [
    "check_forgetting",
    "check_worker",
    "gateway_environment",
    "gateway_flags",
    "gateway_option",
    "has_gateway",
    "member_gateway_flags",
]

_ROUTES = "--gateway-routes"
_FORGETTING = ("--gateway-evict-path", "--gateway-partitions-path", "--gateway-no-stale-state")

gateway_option = click.option(
    "--gateway",
    "routes",
    multiple=True,
    metavar="ROUTE",
    help="The worker is an HTTP, WebSocket or gRPC server on $PORT, behind a gateway with this "
    "route, such as '/docs/{key}' or '/api,header=X-Tenant' (also query=, cookie=, pattern=, "
    "timeout=, sameSite=, mint, local); may be repeated. gRPC needs --set gateway_protocol=grpc. "
    "It needs --set with gateway_evict_path, gateway_partitions_path or gateway_no_stale_state.",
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


def check_forgetting(routes: Sequence[str], flags: Sequence[str]) -> None:
    """Raise UsageError unless the sidecars' flags say how the server forgets a key.

    The sidecars check a file of settings themselves.
    """
    given = dict(pairwise([*flags, "true"]))  # a switch may lack its value
    if routes and "--config" not in flags and not any(map(given.get, _FORGETTING)):
        raise click.UsageError(
            "a key that returns to a server would meet its stale memory: add --set "
            "'gateway_evict_path=/cache/{key}' or --set gateway_partitions_path=/partitions, or "
            "--set gateway_no_stale_state=true if the server keeps no state that can go stale"
        )


def gateway_environment(state: ClusterState) -> dict[str, str]:
    """Return the variable that spares a sidecar the check that `check_forgetting` has made.

    So members can also be added to a cluster that an earlier version has started.
    """
    is_checked = has_gateway(state) and "--config" not in state.arguments
    return {"PARTI_GATEWAY_NO_STALE_STATE": "true"} if is_checked else {}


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
