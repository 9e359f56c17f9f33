"""Messages from a client on one sidecar to the workers of other sidecars."""

import asyncio
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

import parti
from parti_cli.dev.cluster import DevCluster, Part
from tests.bench.stats import Load
from tests.support.clusters import wait_settled

PARTITIONS = 64
ECHO = [sys.executable, "-m", "tests.bench.echo_worker"]
_START_S = 180.0

Headers = dict[str, str] | None
Send = Callable[[int], Awaitable[object]]  # makes one call to a partition


def start_routed(
    cluster: DevCluster, echo: Sequence[str], owners: int, arguments: Sequence[str], *, tls: bool
) -> str:
    """Start owners with equal shares, and one member that only routes; return that one's name."""
    common = ["--lease-ttl-ms", "10000", *arguments]  # the load saturates every CPU
    options = {"worker": echo, "sidecar_arguments": common, "tls": tls, "timeout_s": _START_S}
    cluster.up(owners, partitions=PARTITIONS, **options)
    # The router inherits the arguments, which may give a single owner its addresses.
    addresses = ["--peer-address", "127.0.0.1:0", "--advertise-address", "127.0.0.1:0"]
    router = cluster.add(sidecar_arguments=["--role", "router", *addresses], timeout_s=_START_S)
    cluster.kill(router, Part.WORKER)
    deadline = time.monotonic() + _START_S
    while True:
        wait_settled(cluster, timeout_s=_START_S)
        shares = Counter(each.owner for each in cluster.partitions(router)).values()
        if len(shares) == owners and max(shares) - min(shares) <= 1:
            return router
        assert time.monotonic() < deadline, f"{owners} owners have the shares {list(shares)}"
        time.sleep(0.2)


@contextmanager
def routed_cluster(
    echo: Sequence[str] = ECHO, owners: int = 1, *, tls: bool = False, arguments: Sequence[str] = ()
) -> Iterator[str]:
    """Start a cluster, and yield the application address of its member that only routes."""
    with (
        tempfile.TemporaryDirectory(prefix="parti-bench-") as scratch,
        DevCluster(Path(scratch)) as cluster,
    ):
        yield cluster.addresses(start_routed(cluster, echo, owners, arguments, tls=tls)).app


async def through_sdk(
    address: str, in_flight: int, seconds: float, size_bytes: int = 256, headers: Headers = None
) -> Load:
    """Measure closed loops of `Client.send`."""
    payload = b"x" * size_bytes
    async with parti.Client(address) as client:
        await client.ready(timeout=10)
        return await closed_loops(
            lambda partition: client.send(partition=partition, payload=payload, headers=headers),
            in_flight,
            seconds,
        )


async def closed_loops(send: Send, in_flight: int, seconds: float) -> Load:
    """Measure closed loops of `send`, after a fifth of that time to warm up."""
    await _loops(send, in_flight, seconds / 5)
    return await _loops(send, in_flight, seconds)


async def _loops(send: Send, in_flight: int, seconds: float) -> Load:
    latencies: list[float] = []
    begun = time.perf_counter()
    end = begun + seconds

    async def caller(partition: int) -> None:
        now = time.perf_counter()
        while now < end or not latencies:
            await send(partition)
            after = time.perf_counter()
            latencies.append(after - now)
            now = after
            partition = (partition + 1) % PARTITIONS

    await asyncio.gather(*(caller(number % PARTITIONS) for number in range(in_flight)))
    return Load.of(time.perf_counter() - begun, latencies)
