"""Measures the soak's processes and tables, notices processes that end, and shows progress."""

import os
from collections import defaultdict
from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

import asyncpg

from tests.bench.soak.clusters import LASTING, Cluster
from tests.bench.soak.records import DESCRIPTORS, DISK, MEMORY, ROWS, Exit, Recorder, Sample
from tests.bench.usage import resident_mib

SAMPLES_PER_MINUTE: Final = 12
TABLES: Final = {"answers": "parti_receipt", "tells": "parti_due"}


class Sampler:
    def __init__(self, clusters: Sequence[Cluster], pool: asyncpg.Pool, recorder: Recorder) -> None:
        self._clusters, self._pool, self._recorder = clusters, pool, recorder
        self._containers = [x for each in clusters for own in each.containers.values() for x in own]
        self._pids = dict(self._lasting_processes())

    async def sample(self, number: int) -> None:
        self._record_exits()
        levels: dict[str, dict[str, float]] = defaultdict(dict)
        for name, pid in self._pids.items():
            with suppress(OSError):  # it has just ended
                descriptors = _descriptors(pid)
                levels[MEMORY][name] = round(resident_mib(pid), 1)
                levels[DESCRIPTORS][name] = descriptors
        for name, table in self._tables():
            query = f"SELECT count(*), pg_total_relation_size('{table}') FROM {table}"
            rows, size = await self._pool.fetchrow(query)
            levels[ROWS][name], levels[DISK][name] = rows, round(size / 2**20, 1)
        peaks_mib = {each.name: mib for each in self._containers if (mib := each.peak_mib())}
        self._recorder.add(sample := Sample(self._recorder.now_s(), levels, peaks_mib))
        if number % SAMPLES_PER_MINUTE == 0:
            print(_progress(sample), flush=True)

    def _record_exits(self) -> None:
        causes = {container.name: container.supervise() for container in self._containers}
        for name, pid in self._lasting_processes():
            # A sidecar restarts its gateway by itself.
            if self._pids.get(name) != pid and not causes.get(name):
                causes[name] = "replaced by a new process"
            self._pids[name] = pid
        for name, cause in causes.items():
            if cause:
                self._recorder.add(Exit(name, self._recorder.now_s(), cause))

    def _lasting_processes(self) -> Iterator[tuple[str, int]]:
        for container in self._containers:
            cluster, pod, part = container.name.split()
            if pod in LASTING:
                children = [f"{cluster} {pod} gateway"] if part == "sidecar" else []
                yield from zip([container.name, *children], container.pids(), strict=False)
        yield "all callers", os.getpid()  # the SDK's clients, and the operator's

    def _tables(self) -> Iterator[tuple[str, str]]:
        for cluster in self._clusters:
            if schema := cluster.settings.store.rpartition("search_path=")[2]:
                for name, table in TABLES.items():
                    yield f"{cluster.name} {name}", f"{schema}.{table}"


def _descriptors(pid: int) -> int:
    return len(list(Path(f"/proc/{pid}/fd").iterdir()))


def _progress(sample: Sample) -> str:
    largest: dict[str, float] = defaultdict(float)
    for name, mib in sample.levels[MEMORY].items():
        process = name.split()[-1]
        largest[process] = max(largest[process], mib)
    sizes = ", ".join(f"{process} {mib:.0f}" for process, mib in largest.items())
    return f"minute {sample.at_s / 60:2.0f}, largest in MiB: {sizes}"
