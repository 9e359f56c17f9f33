"""Measures the CPU time that each row of a feature needs per item, on a small and a large input.

A *way* does jobs through one interface. A *feature* prepares an input, gives the same job to the
way of each of its rows, and checks the results. Only the jobs are timed.
"""

import asyncio
import gc
import statistics
import time
from collections import Counter, defaultdict
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Any, Final, TypeVar

from tests.bench.breadth.inputs import Inputs
from tests.bench.usage import process_cpu_s

FACTOR: Final = 10  # of the large input
GROWTH_MAX: Final = 1.5
ROUNDS: Final = 2
ROUNDS_MAX: Final = 8
LEAST_S: Final = 0.01  # a job is repeated until it has used so much CPU time
WARM_UP_S: Final = 0.04
IDLE_S: Final = 0.1
TRIAL_S: Final = 120.0


class Way:
    """A running client with its servers. Its other methods are jobs."""

    name = ""  # of the interface, or of the baseline

    def __init__(self, lab: Lab) -> None:
        self.lab = lab
        self.processes: dict[int, str] = {}  # other than this one, with their names

    async def open(self) -> None:
        """Start, and add the processes that work for the jobs."""

    async def use(self, kind: type[W]) -> W:
        """Return a way that is shared with other rows, and count its processes."""
        other = await self.lab.way(kind)
        self.processes |= other.processes
        return other

    async def do(self, timed: Callable[[], Any], job: str, *arguments: Any) -> Any:
        """Run a job inside the context manager `timed`, and return its result."""
        async with timed():
            return await getattr(self, job)(*arguments)


W = TypeVar("W", bound=Way)


@dataclass
class Lab:
    """Starts each way once, and knows the CPU time that each server uses per idle second."""

    folder: Path
    stack: AsyncExitStack
    ways: dict[type[Way], Any] = field(default_factory=dict)
    idle: dict[int, float] = field(default_factory=dict)
    warm: set[str] = field(default_factory=set)  # the titles of the features that have run

    async def way(self, kind: type[W]) -> W:
        if kind not in self.ways:
            self.ways[kind] = kind(self)
            await self.ways[kind].open()
        return self.ways[kind]

    async def measure_idle(self) -> None:
        pids = {pid for way in self.ways.values() for pid in way.processes}
        windows = defaultdict(list)
        for _ in range(5):
            before, start_s = {pid: process_cpu_s(pid) for pid in pids}, time.monotonic()
            await asyncio.sleep(IDLE_S)
            for pid, used_s in before.items():
                windows[pid].append((process_cpu_s(pid) - used_s) / (time.monotonic() - start_s))
        self.idle = {pid: statistics.median(rates) for pid, rates in windows.items()}


@dataclass(frozen=True)
class Row:
    """A way, perhaps with a variant of the job. Without a baseline, a sibling takes its place."""

    way: type[Way]
    variant: str = ""
    baseline: Row | None = None

    @property
    def title(self) -> str:
        return ", ".join(filter(None, (self.way.name, self.variant)))


class Timed:
    """A row's way, whose jobs are timed. `untimed` is the way itself."""

    def __init__(self, way: Way, variant: str) -> None:
        self.untimed: Any = way
        self.variant = variant
        self.used_s = Counter[str]()  # by the name of the process
        self.with_idle_s = 0.0
        self.jobs = 0

    def __getattr__(self, job: str) -> Callable[..., Awaitable[Any]]:
        return partial(self.untimed.do, self._timed, job)

    @asynccontextmanager
    async def _timed(self) -> AsyncIterator[None]:
        others, idle = self.untimed.processes, self.untimed.lab.idle
        await _let_others_rest(others)
        before, start_s = {pid: process_cpu_s(pid) for pid in others}, time.monotonic()
        own_s = time.process_time()
        yield
        used_s = Counter(caller=time.process_time() - own_s)
        await _let_others_rest(others)
        for pid, name in others.items():
            used_s[name] += process_cpu_s(pid) - before[pid]
            if name != "caller":  # it has no periodic work
                self.used_s[name] -= idle[pid] * (time.monotonic() - start_s)
        self.used_s.update(used_s)
        self.with_idle_s += used_s.total()
        self.jobs += 1


async def _let_others_rest(others: dict[int, str]) -> None:
    """Pause, because another process's clock advances only at a tick or when it leaves its core."""
    if others:
        await asyncio.sleep(0.001)


class Trial(Inputs):
    """One input of a feature. Iteration yields each row's way until it has run for long enough."""

    def __init__(self, lab: Lab, rows: list[Row], seed: int, size: int, least_s: float) -> None:
        super().__init__(seed, size)
        self.lab = lab
        self.timed = {row: Timed(lab.ways[row.way], row.variant) for row in rows}
        self._least_s = least_s

    def __iter__(self) -> Iterator[Any]:
        for way in self.timed.values():
            gc.collect()
            while not way.jobs or way.with_idle_s < self._least_s:
                yield way


@dataclass
class Result:
    """A row's CPU time per item in each round, by the name of the process."""

    small: list[Counter[str]] = field(default_factory=list)
    large: list[Counter[str]] = field(default_factory=list)

    @property
    def small_s(self) -> float:
        return statistics.median(map(Counter.total, self.small))

    @property
    def large_s(self) -> float:
        return statistics.median(map(Counter.total, self.large))

    @property
    def growth(self) -> float:
        pairs = zip(self.small, self.large, strict=True)
        return statistics.median(large.total() / small.total() for small, large in pairs)


@dataclass(frozen=True)
class Feature:
    """`size` is that of the small input. A job has so many items, unless `items` is given."""

    title: str
    item: str
    size: int
    rows: list[Row]
    run: Callable[[Trial], Awaitable[None]]
    items: int = 0

    @property
    def with_baselines(self) -> list[Row]:
        return [*dict.fromkeys([*self.rows, *(row.baseline for row in self.rows if row.baseline)])]

    async def measure(self, lab: Lab, seed: int, *, quick: bool) -> dict[Row, Result]:
        """Alternate the sizes. Rows that seem to grow get more rounds."""
        rows = self.with_baselines
        results = {row: Result() for row in rows}
        if quick:
            found = await self._trial(lab, rows, seed, self.size, 0)
            return {row: Result([found[row]], [found[row]]) for row in rows}
        if self.title not in lab.warm:
            await self._trial(lab, rows, seed, FACTOR * self.size, WARM_UP_S)
            lab.warm.add(self.title)
            gc.collect()
            gc.freeze()  # or each full collection would search the modules of all interfaces
        for number in range(ROUNDS_MAX):
            if number and number % ROUNDS == 0:
                rows = [
                    row for row in rows if row in self.rows and results[row].growth > GROWTH_MAX
                ]
                if not rows:
                    break
            small = await self._trial(lab, rows, seed, self.size, LEAST_S)
            large = await self._trial(lab, rows, seed, FACTOR * self.size, LEAST_S)
            for row in rows:
                results[row].small.append(small[row])
                results[row].large.append(large[row])
        return results

    async def _trial(
        self, lab: Lab, rows: list[Row], seed: int, size: int, least_s: float
    ) -> dict[Row, Counter[str]]:
        trial = Trial(lab, rows, seed, size, least_s)
        try:
            async with asyncio.timeout(TRIAL_S):
                await self.run(trial)
        except Exception as error:
            done = [row.title for row, way in trial.timed.items() if way.jobs]
            error.add_note(f"{self.title}, seed {seed}, size {size}; these rows have run: {done}")
            raise
        items = self.items or size
        return {
            row: Counter({name: used / way.jobs / items for name, used in way.used_s.items()})
            for row, way in trial.timed.items()
        }


FEATURES: Final[list[Feature]] = []


def feature(title: str, item: str, size: int, *rows: Row | type[Way], items: int = 0) -> Callable:
    """Return a decorator that adds a function to `FEATURES`. A bare way stands for its row."""
    given = [row if isinstance(row, Row) else Row(row) for row in rows]
    return lambda run: FEATURES.append(Feature(title, item, size, given, run, items))
