"""Measures whether a turn's cost or a worker's memory grows with the length of a log."""

import collections
import itertools
import tempfile
import time
from typing import Final

import parti
from tests.bench.entities.cluster import WAIT_S, cluster_on
from tests.bench.entities.journals import History
from tests.bench.usage import cpu_s, resident_mb
from tests.support.postgres import Postgres

SHORT: Final = 10
ENTRIES_PER_TURN: Final = 20_000
TURNS_PER_KEY: Final = 20  # of a short log, so that it stays short
ROUNDS: Final = 4  # the lengths alternate, so that other load affects them equally


async def short_and_long(postgres: Postgres, entries: int, turns: int = 200) -> str:
    with tempfile.TemporaryDirectory(prefix="parti-bench-") as folder:
        urls = {"SQLite": f"sqlite:///{folder}/entities.db", "PostgreSQL": postgres.fresh_url()}
        return "\n".join([f"{x}: {await _measure(url, entries, turns)}" for x, url in urls.items()])


async def _measure(url: str, entries: int, turns: int) -> str:
    """Time turns that read the last 20 entries and append 2, one turn after the other."""
    with cluster_on(url, "journals", members=1) as cluster:
        async with parti.Client(cluster.addresses("m1").app) as client:

            def history(key: object) -> History:
                return client.entity(History, str(key), timeout=WAIT_S)

            end = 0
            while end < entries:
                end = await history("long").fill(min(ENTRIES_PER_TURN, entries - end))
            for key in range((ROUNDS + 1) * turns // TURNS_PER_KEY + 1):
                await history(key).fill(SHORT)
            cluster.reload_workers()  # filling has grown the heap
            worker, numbers = cluster.member("m1").worker, itertools.count()
            cpu_ms, wall_ms, memory_mb = collections.Counter(), collections.Counter(), {}
            for _ in range(turns):  # warms up
                await history(next(numbers) // TURNS_PER_KEY).reply()
            for _, length in itertools.product(range(ROUNDS), (SHORT, entries)):
                before_s, began_s = cpu_s([worker.pid]), time.perf_counter()
                for _ in range(turns):
                    key = next(numbers) // TURNS_PER_KEY if length == SHORT else "long"
                    assert await history(key).reply() >= SHORT
                cpu_ms[length] += (cpu_s([worker.pid]) - before_s) * 1000 / turns / ROUNDS
                wall_ms[length] += (time.perf_counter() - began_s) * 1000 / turns / ROUNDS
                memory_mb.setdefault(length, resident_mb(worker.pid))
    figures = (
        f"at {length:,} entries {cpu_ms[length]:.2f} ms of CPU, {wall_ms[length]:.2f} ms in all, "
        f"{memory_mb[length]:.1f} MB"
        for length in (SHORT, entries)
    )
    return f"a turn takes {'; '.join(figures)}; CPU ratio {cpu_ms[entries] / cpu_ms[SHORT]:.2f}"
