"""Measures the memory of an entity host that takes over millions of remembered calls."""

import time
from pathlib import Path
from typing import Final

import parti
from parti_cli.dev.cluster import DevCluster, Part
from tests.bench.entities.cluster import PARTITIONS, cluster_on, each
from tests.bench.entities.hosted import HERE
from tests.bench.entities.workers import Counter
from tests.parti.entities.tapped import execute
from tests.support.postgres import Postgres
from tests.support.sdks import go_app

CALLS: Final = 1_000
# Each call has a row of its own, as under a light load: its answer and the hash of its arguments.
FILL: Final = r"""
INSERT INTO parti_receipt SELECT {partitions}, n % {partitions}, n, {until_ms},
    '\x9293c418'::bytea || id || '\xc40581a26f6b01cf'::bytea || int8send({until_ms})
    || '\x93c419'::bytea || id || '\x61c408'::bytea || int8send(n)
    || '\xcf'::bytea || int8send({until_ms})
FROM generate_series(1::bigint, {count}) AS n,
LATERAL (SELECT int8send(n) || decode(md5(n::text), 'hex') AS id OFFSET 0) AS named
"""


async def after_a_crash(postgres: Postgres, count: int) -> str:
    """Save so many calls with SQL, kill the host, and repeat real calls at its successor."""
    url = postgres.fresh_url()
    with cluster_on(url, members=1, hosted=go_app(HERE / "go")) as cluster:
        async with parti.Client(cluster.addresses("m1").app) as client:

            async def add_to_all(call_id: str) -> set[int]:
                def add(key: int):
                    return client.entity(Counter, str(key), call_id=call_id, timeout=600).add()

                return set(await each(CALLS, add, 64))

            assert await add_to_all("first") == {1}
            before = _peak_bytes(cluster)
            until_ms = int(time.time() + 3_600) * 1000
            await execute(url, FILL.format(partitions=PARTITIONS, count=count, until_ms=until_ms))
            cluster.kill("m1", Part.HOST)
            begun = time.monotonic()
            cluster.restart("m1")
            assert await add_to_all("first") == {1}
            took_s = time.monotonic() - begun
            assert await add_to_all("second") == {2}
            after = _peak_bytes(cluster)
    return (
        f"a host takes over {count:,} calls in {took_s:.1f} s; its peak is {after >> 20} MiB "
        f"instead of {before >> 20}, or {(after - before) / count:.0f} bytes for each"
    )


def _peak_bytes(cluster: DevCluster) -> int:
    status = Path(f"/proc/{cluster.member('m1').host.pid}/status").read_text()
    return int(status.partition("VmHWM:")[2].split()[0]) << 10
