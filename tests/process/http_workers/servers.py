"""Clusters of real sidecars whose workers are HTTP servers, and an HTTP client for them."""

import asyncio
import http.client
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager, closing
from pathlib import Path
from typing import NamedTuple

from tests.process.harness import Harness
from tests.process.ports import claimed_base_port
from tests.released.programs import TODAY, Programs

PARTITIONS = 6
PATIENT = "timeout_ms=60000"


class Response(NamedTuple):
    status: int
    headers: http.client.HTTPMessage
    text: str


def ask(address: str, target: str, body: str | None = None) -> Response:
    with closing(http.client.HTTPConnection(address, timeout=90)) as connection:
        connection.request("GET" if body is None else "POST", target, body)
        answer = connection.getresponse()
        return Response(answer.status, answer.headers, answer.read().decode())


async def send(harness: Harness, member: str, query: str, body: str = "") -> Response:
    address = harness.cluster.addresses(member).http
    return await asyncio.to_thread(ask, address, f"/v1/send?{query}&{PATIENT}", body)


@asynccontextmanager
async def serving(
    folder: Path,
    members: int,
    server: Sequence[object],
    *arguments: str,
    lease_ms: int = 20_000,
    programs: Programs = TODAY,
) -> AsyncIterator[Harness]:
    """Start a cluster with HTTP workers and yield its harness.

    The lease is long, so that a busy machine does not end an epoch.
    """
    harness = Harness(folder, programs=programs)
    with claimed_base_port() as base_port, harness.cluster as cluster:
        try:
            await asyncio.to_thread(
                cluster.up,
                members,
                partitions=PARTITIONS,
                worker=[str(word) for word in server],
                http_path="/messages",
                base_port=base_port,
                sidecar_arguments=["--lease-ttl-ms", str(lease_ms), *arguments],
            )
            await harness.wait_spread(members, PARTITIONS)
            yield harness
        except BaseException as error:
            error.add_note(harness.logs())
            raise
