"""`make soak`: checks that memory levels off under messages, moves, replacements and writes.

Three members run throughout. A fourth is replaced again and again, by a drain or after a kill. Keys
never repeat, so that anything kept for each key, member or client shows as growth. A process has
levelled off if its mean size in the last third of the run is hardly above that in the second third.
Peaks are compared only with the limit, because a sample falls on a snapshot by chance.
"""

from __future__ import annotations

import argparse
import asyncio
import itertools
import sys
import time
from collections import Counter, defaultdict
from collections.abc import Awaitable, Callable, Sequence
from pathlib import Path
from random import Random
from statistics import fmean
from tempfile import TemporaryDirectory

import parti
from parti_cli.errors import CliError
from tests.bench.idle import resident_mb
from tests.process.harness import Harness, running_cluster

MEMBERS = ("m1", "m2", "m3")
PARTITIONS = 64
LIMIT_MIB = 256  # as docs/run/sizing.md says
GROWTH_MAX_MIB = 4
SUCCEEDED_MIN = 0.9  # the share of each kind of work; the kills make some fail
SAMPLE_S = 5.0
REPLACEMENTS_MAX = 45  # each new member takes ten of the 500 reserved ports
BATCH = 50  # messages or writes that are sent together
STORED_KEYS = 2_000
VALUE_BYTES_MAX = 8_192
COLUMNS = 6


class Soak:
    """The work on one cluster, and the sizes of its lasting processes."""

    def __init__(self, harness: Harness, seconds: float) -> None:
        self.sizes_mib: defaultdict[str, list[float]] = defaultdict(list)
        self.attempted: Counter[str] = Counter()
        self.succeeded: Counter[str] = Counter()
        self._harness, self._cluster = harness, harness.cluster
        self._end_s = time.monotonic() + seconds
        self._random = Random(1)

    async def run(self) -> None:
        replace_s = self._left_s() / REPLACEMENTS_MAX
        pauses_s = {self.send: 0.5, self.write: 1, self.move: 2, self.replace: replace_s}
        async with asyncio.TaskGroup() as group:
            for step, pause_s in (pauses_s | {self.sample: SAMPLE_S}).items():
                group.create_task(self._repeat(step, pause_s))

    async def _repeat(self, step: Callable[[int], Awaitable[None]], pause_s: float) -> None:
        for number in itertools.takewhile(lambda _: self._left_s() > 0, itertools.count()):
            self.attempted[step.__name__] += 1
            try:
                await step(number)
                self.succeeded[step.__name__] += 1
            except* (parti.PartiError, CliError) as errors:
                print(f"{step.__name__} {number}: {errors.exceptions[0]}", file=sys.stderr)
            await asyncio.sleep(min(pause_s, self._left_s()))

    def _left_s(self) -> float:
        return self._end_s - time.monotonic()

    def _client(self) -> parti.Client:
        return parti.Client(self._cluster.addresses(self._random.choice(MEMBERS)).app)

    async def send(self, number: int) -> None:
        async with self._client() as client, asyncio.TaskGroup() as group:
            for key in range(number * BATCH, (number + 1) * BATCH):
                group.create_task(client.send(key=str(key), payload=bytes(256), idempotent=True))

    async def write(self, number: int) -> None:
        async with self._client() as client, asyncio.TaskGroup() as group:
            for key in range(number * BATCH, (number + 1) * BATCH):
                value = self._random.randbytes(self._random.randrange(VALUE_BYTES_MAX))
                group.create_task(client.kv.put(f"soak/{key}", value))
                group.create_task(client.kv.delete(f"soak/{key - STORED_KEYS}"))

    async def move(self, number: int) -> None:
        await self._harness.move(number % PARTITIONS, self._random.choice(MEMBERS), "m1")

    async def replace(self, number: int) -> None:
        for name in {member.name for member in self._cluster.members()} - set(MEMBERS):
            if number % 3 == 0:
                await self._harness.kill(name)
            await asyncio.to_thread(self._cluster.remove, name)
        await asyncio.to_thread(self._cluster.add)

    async def sample(self, number: int) -> None:
        for name in MEMBERS:
            await self._harness.metric(name, "parti_raft_term")  # scraping needs memory too
            member = self._cluster.member(name)
            for part, process in (("sidecar", member.sidecar), ("worker", member.worker)):
                self.sizes_mib[f"{name} {part}"].append(resident_mb(process.pid))
        if number % 60 == 0:
            print(*(f"{sizes[-1]:.0f}" for sizes in self.sizes_mib.values()), "MiB", flush=True)


def periods(sizes: Sequence[float], parts: int) -> list[Sequence[float]]:
    """Split the sizes into `parts` equal periods."""
    ends = (len(sizes) * part // parts for part in range(parts + 1))
    return [sizes[start : max(end, start + 1)] for start, end in itertools.pairwise(ends)]


def verdict(sizes_mib: Sequence[float]) -> str:
    """Return "level", or what is wrong with the sizes of one process."""
    _, before, last = map(fmean, periods(sizes_mib, 3))
    if max(sizes_mib) > LIMIT_MIB:
        return "too large"
    return "growing" if last > before + GROWTH_MAX_MIB else "level"


async def measure(seconds: float) -> Soak:
    worker = [sys.executable, "-m", "tests.bench.echo_worker"]
    with TemporaryDirectory(prefix="parti-soak-") as folder:
        cluster = running_cluster(Path(folder), len(MEMBERS), partitions=PARTITIONS, worker=worker)
        async with cluster as harness:
            soak = Soak(harness, seconds)
            await soak.run()
            return soak


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--minutes", type=float, default=60)
    soak = asyncio.run(measure(parser.parse_args().minutes * 60))
    print(f"Mean/peak resident MiB in each of {COLUMNS} equal periods:")
    for name, sizes in soak.sizes_mib.items():
        columns = (f"{fmean(each):4.0f}/{max(each):<3.0f}" for each in periods(sizes, COLUMNS))
        print(f"{name:12}", *columns, verdict(sizes))
    for step, count in soak.attempted.items():
        print(f"{step}: {soak.succeeded[step]} of {count} rounds succeeded")
    worked = all(
        soak.succeeded[step] >= int(SUCCEEDED_MIN * n) for step, n in soak.attempted.items()
    )
    return int(not worked or set(map(verdict, soak.sizes_mib.values())) != {"level"})


if __name__ == "__main__":
    sys.exit(main())
