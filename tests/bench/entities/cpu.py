"""Measures the worker's CPU time for single kinds of calls, beside a release.

Both clusters run at once and take turns, so that other load on the machine affects them equally.
"""

import contextlib
import functools
import itertools
import random
import tempfile
from collections.abc import Awaitable, Callable, Iterator
from dataclasses import dataclass, field
from typing import Final

import parti
from parti_cli.dev.cluster import DevCluster
from tests.bench.entities.cluster import WAIT_S, cluster_on, each, sides
from tests.bench.entities.ledgers import Scores, Tenant
from tests.bench.entities.speed import KEYS, pids_of
from tests.bench.entities.workers import Counter
from tests.bench.stats import Ratio, Spread
from tests.bench.usage import cpu_s
from tests.support.postgres import Postgres

ROWS: Final = 2_000
IMPORT_IN_FLIGHT: Final = 256
IMPORT_ROUNDS: Final = 3
ORDINARY_ROUNDS: Final = 30
FIRST_RUN: Final = "a call with an id and an answer of 4 KB"


@dataclass
class Side:
    """One cluster of one member, and the µs of CPU for a call in each round."""

    cluster: DevCluster
    client: parti.Client
    figures: dict[str, list[float]] = field(default_factory=dict)
    scores: Iterator[int] = field(default_factory=lambda: itertools.count(1))

    async def measure(
        self, name: str, call: Callable[[int], Awaitable[object]], count: int, in_flight: int
    ) -> list[object]:
        groups = {name: [self.cluster.member("m1").worker.pid]}
        if name.startswith("an ordinary"):
            groups[f"{name}, with the sidecar"] = pids_of(self.cluster)
        before_s = {title: cpu_s(pids) for title, pids in groups.items()}
        results = await each(count, call, in_flight)
        for title, pids in groups.items():
            used_s = cpu_s(pids) - before_s[title]
            self.figures.setdefault(title, []).append(used_s / count * 1e6)
        return results

    def add(self, number: int) -> Awaitable[int]:
        return self.client.entity(Counter, str(number % KEYS), timeout=WAIT_S).add()

    async def use_calls(self, count: int) -> None:
        scores = self.client.entity(Scores, "a", timeout=WAIT_S)
        await self.measure("an ordinary call, 64 in flight", self.add, count // 8, 64)
        score = next(self.scores)  # so that each turn changes the state
        generic = f"of a generic entity with {ROWS:,} rows and a log"
        await self.measure(f"a read {generic}", scores.get, count // 400 + 1, 1)
        await self.measure(f"a turn {generic}", lambda n: scores.put(n, score), count // 400 + 1, 1)

    async def use_ids(self, count: int, key: str) -> None:
        async def order(numbers: list[int], at: int) -> tuple[int, str]:
            tenant = self.client.entity(Tenant, key, call_id=str(numbers[at]), timeout=WAIT_S)
            return numbers[at], await tenant.order()

        in_order, shuffled = [*range(count)], random.Random(0).sample(range(count), count)
        runs = {FIRST_RUN: in_order, "its repeat": in_order, "its repeat, shuffled": shuffled}
        answers = [
            dict(await self.measure(name, functools.partial(order, x), count, IMPORT_IN_FLIGHT))
            for name, x in runs.items()
        ]
        assert answers[0] == answers[1] == answers[2], "a repeat got another answer"


async def compare(postgres: Postgres, count: int, release: str | None) -> str:
    """Measure ordinary calls, those of a generic entity, and the replay of `count` ids."""
    lines = []
    with tempfile.TemporaryDirectory(prefix="parti-bench-") as folder:
        urls = {
            "SQLite": lambda name: f"sqlite:///{folder}/{name}.db",
            "PostgreSQL": lambda _: postgres.fresh_url(),
        }
        for database, url in urls.items():
            figures = await _measure(url, count, release)
            lines += [f"{database}: µs of the worker's CPU", *_described(figures, release)]
    return "\n".join(lines)


async def _measure(
    url: Callable[[str], str], count: int, release: str | None
) -> dict[str, dict[str, list[float]]]:
    async with contextlib.AsyncExitStack() as stack:
        found = {}
        for name, programs in sides(release).items():
            cluster = stack.enter_context(cluster_on(url(name), "ledgers", 1, programs))
            client = await stack.enter_async_context(parti.Client(cluster.addresses("m1").app))
            found[name] = Side(cluster, client)
            await client.entity(Scores, "a", timeout=WAIT_S).fill(dict.fromkeys(range(ROWS), 0))
            await each(KEYS, found[name].add)
        for number in range(ORDINARY_ROUNDS):
            for side in [*found.values()][:: (-1) ** number]:
                await side.use_calls(count)
        for number in range(IMPORT_ROUNDS):
            for side in [*found.values()][:: (-1) ** number]:
                await side.use_ids(count, f"tenant-{number}")
        return {name: side.figures for name, side in found.items()}


def _described(figures: dict[str, dict[str, list[float]]], release: str | None) -> list[str]:
    lines, today = [], figures["today"]
    for name, ours in today.items():
        line = f"  {name}: {Spread.of(ours).median:,.0f}"
        if name.startswith("its repeat"):
            line += f", {_ratio(ours, today[FIRST_RUN])} times the first call"
        if release:
            line += f", {_ratio(ours, figures[release][name])} times that of {release}"
        lines.append(line)
    return lines


def _ratio(ours: list[float], theirs: list[float]) -> Ratio:
    return Ratio.of([*zip(ours, theirs, strict=True)])
