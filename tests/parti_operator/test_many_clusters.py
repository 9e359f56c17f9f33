"""The requests, CPU time and memory that 500 PartiClusters cost one operator.

Run with `-s` to see the figures.
"""

import asyncio
import gc
import sys
import time
from collections import Counter

import pytest

from parti_operator.kube.api import PARTI_CLUSTER, POD
from tests.parti_operator.instant_harness import InstantSidecars, run_pods
from tests.parti_operator.rig import OperatorRun, Rig

CLUSTERS = 500
IDLE_REQUESTS_MAX = 60  # per idle cluster and hour, excluding watches
KIB_PER_CLUSTER_MAX = 150
PASS_MS_MAX = 20  # CPU time
IDLE_PASSES_MAX = 120  # per idle cluster and hour; fewer would find a frozen worker too late
IDLE_S = 60


def _phases(rig: Rig) -> Counter[str]:
    clusters = rig.kube.all(PARTI_CLUSTER)
    return Counter((cluster.get("status") or {}).get("phase", "") for cluster in clusters)


def _print(text: str) -> None:
    print(text)  # noqa: T201  # the figures are this test's output


async def _idle(rig: Rig, run: OperatorRun, seconds: int) -> tuple[int, int]:
    """Wait for `seconds`, and return the number of requests and passes in that time."""
    requests, passes = rig.kube.requests(), run.queue.stats.runs
    await asyncio.sleep(seconds)
    return rig.kube.requests() - requests, run.queue.stats.runs - passes


@pytest.mark.slow
def test_one_idle_cluster_costs_few_requests() -> None:
    rig = Rig(sidecars=InstantSidecars())
    run_pods(rig.kube)

    async def main() -> None:
        run = await rig.operator()
        rig.create()
        await rig.until(lambda: _phases(rig) == {"Ready": 1}, "ready")
        await asyncio.sleep(600)
        requests, passes = await _idle(rig, run, 3_600)
        _print(f"one idle cluster: {requests} requests and {passes} passes in an hour")
        assert requests <= IDLE_REQUESTS_MAX
        assert passes <= IDLE_PASSES_MAX
        await run.end()

    rig.play(main)


@pytest.mark.slow
def test_five_hundred_clusters() -> None:
    rig = Rig(sidecars=InstantSidecars())
    run_pods(rig.kube)
    for number in range(CLUSTERS):
        rig.create(name=f"c{number}", uid=f"uid-{number}")

    async def main() -> None:
        await _make(rig)
        run = await _take_over(rig)
        await _rest(rig, run)
        await run.end()

    rig.play(main)


async def _make(rig: Rig) -> None:
    run = await rig.operator()
    cpu_s = time.process_time()
    took_s = await rig.until(lambda: _phases(rig) == {"Ready": CLUSTERS}, "all ready")
    cpu_s = time.process_time() - cpu_s
    made = run.queue.stats.runs
    _print(f"{CLUSTERS} made: {took_s:.1f} s (virtual), {made} passes, {cpu_s:.1f} s of a core")
    assert len(list(rig.kube.all(POD))) == 3 * CLUSTERS
    await run.end()


async def _rest(rig: Rig, run: OperatorRun) -> None:
    cpu_s = time.process_time()
    requests, passes = await _idle(rig, run, IDLE_S)
    cpu_s = time.process_time() - cpu_s
    per_hour = 3_600 / IDLE_S / CLUSTERS
    _print(
        f"idle: {per_hour * requests:.2f} requests and {per_hour * passes:.0f} passes a "
        f"cluster and hour, {1_000 * cpu_s / passes:.2f} ms of a core a pass"
    )
    assert per_hour * requests <= IDLE_REQUESTS_MAX
    assert per_hour * passes <= IDLE_PASSES_MAX
    assert 1_000 * cpu_s / passes < PASS_MS_MAX


async def _take_over(rig: Rig) -> OperatorRun:
    """Start a second operator on the finished clusters, and check its memory per cluster.

    It is idle at once, whereas the first one would keep polling after its changes.
    """
    run = await rig.operator()
    for key in run.cache.clusters():
        run.queue.add(key)
    await asyncio.sleep(15)
    assert run.queue.stats.runs >= CLUSTERS
    kib = (_size(run.cache) + _size(run.reconciler)) / CLUSTERS / 1_024
    _print(f"memory: {kib:.0f} KiB a cluster of three pods")
    assert kib < KIB_PER_CLUSTER_MAX
    return run


def _size(root: object) -> int:
    """Return the bytes of the containers and strings reachable from `root`, each counted once."""
    seen: set[int] = set()
    waiting = list(vars(root).values())
    total = 0
    while waiting:
        found = waiting.pop()
        if id(found) in seen or not isinstance(found, dict | list | set | tuple | str | int):
            continue
        seen.add(id(found))
        total += sys.getsizeof(found)
        waiting += gc.get_referents(found)
    return total
