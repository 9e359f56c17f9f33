"""Checks a gRPC server with the standard health service, since it would refuse a GET."""

from http import HTTPStatus
from typing import Final

import grpc.aio
from grpc_health.v1.health_pb2 import HealthCheckRequest, HealthCheckResponse

from parti_http1_client.connection import Response, fetch
from parti_http1_client.health import HealthCheck

# Each check gets a new connection, so that no backoff hides a server that has just started.
_OPTIONS: Final = [("grpc.enable_http_proxy", 0), ("grpc.use_local_subchannel_pool", 1)]


class _Outcome(Response):
    """The outcome of a check, in the terms of an HTTP response."""

    def __init__(self, status: HTTPStatus, why: str) -> None:
        super().__init__()
        self.status = status
        self._why = why

    @property
    def text(self) -> str:
        return self._why


class GrpcHealthCheck(HealthCheck):
    """The method `path` must answer SERVING for the server as a whole."""

    async def probe(self, *, asks: bool = False) -> Response:  # noqa: ARG002 - it always asks
        """Connect first, because gRPC does not report whether a connection was refused."""
        endpoint = self._endpoint
        connected = await fetch(endpoint, b"", self._timeout_s)
        if connected.error is not None:
            return connected
        target = f"unix:{endpoint.socket}" if endpoint.socket else endpoint.authority
        async with grpc.aio.insecure_channel(target, options=_OPTIONS) as channel:
            check = channel.unary_unary(
                self.path, HealthCheckRequest.SerializeToString, HealthCheckResponse.FromString
            )
            try:
                reply = await check(HealthCheckRequest(), timeout=self._timeout_s)
            except grpc.aio.AioRpcError as error:
                why = f"{self.path}: {error.code().name}: {error.details()}"
                failed = _Outcome(HTTPStatus.BAD_GATEWAY, why)
                if error.code() is grpc.StatusCode.DEADLINE_EXCEEDED:
                    failed.error = TimeoutError()
                return failed
        if reply is not None and reply.status == HealthCheckResponse.SERVING:
            return _Outcome(HTTPStatus.OK, "")
        return _Outcome(HTTPStatus.SERVICE_UNAVAILABLE, f"{self.path} does not answer SERVING")
