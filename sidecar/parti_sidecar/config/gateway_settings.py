"""The settings of the gateway, which `SidecarConfig` inherits, and their value types."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Any

import msgspec

from parti_common.formats import gateway_routes
from parti_common.formats.gateway_routes import GatewayProtocol
from parti_sidecar.config.kinds import BadValueError, BindAddress, Choice, Flag, Kind, Number
from parti_sidecar.config.worker_url import UrlPath, worker_endpoint

_HOUR_MS = 3_600_000
_WAIT_MS = 10_000
_WAIT_MARGIN_MS = 4_500  # what the default wait leaves for a release and the next grant


class Routes(msgspec.Struct, frozen=True):
    """Routes: a JSON list of objects, or one or a list of `PATH[,header=NAME]`. Kept as JSON."""

    label: str = "JSON"

    def parse(self, raw: object) -> object:
        try:
            if isinstance(raw, list):
                routes = gateway_routes.routes_from_flags(raw)
            elif isinstance(raw, str) and raw.startswith("/"):
                routes = gateway_routes.routes_from_flags([raw])
            else:
                routes = gateway_routes.routes_from_json(str(raw))
        except ValueError as error:
            raise BadValueError(f"is invalid: {error}") from None
        return gateway_routes.routes_to_json(routes) if routes else ""

    def show(self, value: object) -> object:
        return value


class ServerUrl(msgspec.Struct, frozen=True):
    """The address of a local HTTP server, without a path; empty for none."""

    label: str = "URL"

    def parse(self, raw: object) -> object:
        if not isinstance(raw, str):
            raise BadValueError(f"must be a URL, not {raw!r}")
        if not raw:
            return ""
        separator = ":/" if raw.lower().startswith("unix:") else "/"
        endpoint = worker_endpoint(raw.removesuffix(separator) + separator)
        if endpoint.path != "/":
            raise BadValueError(f"must have no path, since requests keep their own: {raw!r}")
        return endpoint.url.removesuffix(separator)

    def show(self, value: object) -> object:
        return value


class EvictPath(msgspec.Struct, frozen=True):
    """A path with the segment `{key}`, or a gRPC method; empty for none."""

    label: str = "/PATH"

    def parse(self, raw: object) -> object:
        if gateway_routes.is_method(str(raw)):
            return raw  # a rule compares it with the protocol
        try:
            return gateway_routes.check_evict_path(str(raw)) if raw != "" else ""
        except ValueError as error:
            raise BadValueError(f"is invalid: {error}") from None

    def show(self, value: object) -> object:
        return value


def _row(kind: Kind, default: object, help_text: str) -> Any:
    return field(default=default, metadata={"kind": kind, "help": help_text})


@dataclass(frozen=True, slots=True, kw_only=True)
class GatewaySettings:
    """The settings whose names begin with `gateway_`."""

    gateway_routes: str = _row(
        Routes(),
        "",
        "turns the gateway on: a JSON list of routes, each with a path and optionally header, "
        "query, cookie, pattern, mint, local or timeout",
    )
    gateway_server_url: str = _row(
        ServerUrl(),
        "",
        "the gateway's local server, such as http://127.0.0.1:8080 or unix:SOCKET; only with role "
        "worker",
    )
    gateway_protocol: GatewayProtocol = _row(  # noqa: RUF009 - it returns a field
        Choice(GatewayProtocol),
        GatewayProtocol.HTTP,
        "what the gateway's clients and its server speak; HTTP/1.1 also passes with grpc",
    )
    gateway_address: str = _row(BindAddress(), "127.0.0.1:5106", "the gateway, for clients")
    gateway_link_address: str = _row(
        BindAddress(),
        "127.0.0.1:5105",
        "links between gateways; other members must reach it at the host of the peer API",
    )
    gateway_finish_ms: int = _row(
        Number(0, _HOUR_MS, "MS"), 5_000, "how long responses may continue once a move has begun"
    )
    gateway_save_ms: int = _row(
        Number(0, _HOUR_MS, "MS"),
        500,
        "how long the server needs to save and forget a key after its last connection has closed",
    )
    gateway_wait_ms: int = _row(
        Number(1, _HOUR_MS, "MS"),
        _WAIT_MS,
        "how long a request waits for an owner; the default grows with gateway_finish_ms and "
        "gateway_save_ms",
    )
    gateway_requests_per_key_max: int = _row(
        Number(0, 1_000_000),
        0,
        "open requests, calls and WebSockets of one key at its owner; further ones get 503. 0 "
        "means no limit",
    )
    gateway_access_log: bool = _row(Flag(), False, "log one line for each request of a client")
    gateway_evict_path: str = _row(
        EvictPath(),
        "",
        "such as /cache/{key}: the server gets a DELETE before a key's first request in each "
        "epoch; with grpc, the method that is called instead",
    )
    gateway_partitions_path: str = _row(
        UrlPath(),
        "",
        "the server gets PUT and DELETE of PATH/7 when it gains and loses partition 7",
    )
    gateway_health_path: str = _row(
        UrlPath(),
        "",
        "the server must answer a GET with 2xx, or it gets no partitions; with grpc, this method "
        "must answer SERVING",
    )

    @property
    def gateway_closing_ms(self) -> int:
        """How long a partition may admit no request in a graceful move, before its release."""
        return self.gateway_finish_ms + self.gateway_save_ms

    @property
    def gateway_longest_wait_ms(self) -> int:
        """How long a request waits for an owner. The default outlasts a graceful move."""
        if self.gateway_wait_ms != _WAIT_MS:
            return self.gateway_wait_ms
        return max(_WAIT_MS, self.gateway_closing_ms + _WAIT_MARGIN_MS)
