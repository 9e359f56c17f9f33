"""A rate limiter that keeps each tenant's recent requests in memory. It listens on $PORT."""

import asyncio
import os
import signal
import time
from typing import Any

import grpc
import grpc.aio
from grpc_health.v1 import health, health_pb2_grpc

LIMIT = 3
WINDOW_S = 60.0

messages, services = grpc.protos_and_services("quota.proto")


class Quota:
    """Allows LIMIT requests of each tenant within WINDOW_S."""

    def __init__(self) -> None:
        self._taken: dict[str, list[float]] = {}  # ordered by the tenants' last requests

    async def Take(self, _request: Any, context: Any) -> Any:  # noqa: N802 - the method's name
        """Use up one request, if the tenant has one left."""
        tenant, now = dict(context.invocation_metadata())["x-tenant"], time.monotonic()
        taken = [each for each in self._taken.pop(tenant, []) if each > now - WINDOW_S]
        allowed = len(taken) < LIMIT
        self._taken[tenant] = taken = [*taken, now] if allowed else taken
        while self._taken[oldest := next(iter(self._taken))][-1] <= now - WINDOW_S:
            del self._taken[oldest]
        return messages.TakeReply(allowed=allowed, left=LIMIT - len(taken))


async def main() -> None:
    """Serve until SIGTERM."""
    server = grpc.aio.server()
    services.add_QuotaServicer_to_server(Quota(), server)
    health_pb2_grpc.add_HealthServicer_to_server(health.aio.HealthServicer(), server)
    server.add_insecure_port(f"127.0.0.1:{os.environ['PORT']}")
    await server.start()
    stopping = asyncio.Event()
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, stopping.set)
    await stopping.wait()
    await server.stop(grace=5)


if __name__ == "__main__":
    asyncio.run(main())
