"""(k) The leader's cost as members and partitions grow."""

import gc
import sys
import time
from collections.abc import Callable
from types import FunctionType, ModuleType

from parti_shard.ids import NO_MEMBER, MemberId
from tests.bench.growth_harness import Cluster

SIZES = ((10, 64), (10, 4_096), (10, 65_536), (100, 16_384), (400, 16_384), (1_000, 16_384))
IDLE_MS = 2_000


def measure(members: int, partitions: int) -> dict[str, float]:
    """Measure startup, a join, idling and a failover in a simulated cluster of this size.

    The leader has no worker. The garbage collector is off, because here it would traverse the
    tables of all members instead of one.
    """
    gc.disable()
    try:
        figures = _life(Cluster(members, partitions), MemberId(members))
    finally:
        gc.enable()
    return {"Members": members, "Partitions": partitions, **figures}


def _life(cluster: Cluster, last: MemberId) -> dict[str, float]:
    table = cluster.leader.table
    _attach_all_but(cluster, last)
    _, start_step_s = _phase(cluster, lambda: NO_MEMBER not in table.owner)
    cluster.run(IDLE_MS)
    cluster.attach_worker(last)
    share = table.partitions // (len(cluster.nodes) - 1)
    join_ms, join_step_s = _phase(cluster, lambda: table.owner.count(last) >= share)
    idle = _idle(cluster)
    del cluster.nodes[last]
    failover_ms, step_s = _phase(cluster, lambda: {last, NO_MEMBER}.isdisjoint(table.owner))
    return {
        "Join, s": join_ms / 1000,
        "Failover, s": failover_ms / 1000,
        "Longest step, CPU ms": max(start_step_s, join_step_s, step_s) * 1000,
        **idle,
    }


def _attach_all_but(cluster: Cluster, last: MemberId) -> None:
    """Attach all workers but the last at once; otherwise the first would get every partition."""
    leases = [node.member.session.holder for node in cluster.nodes.values()]
    cluster.wait(lambda: all(lease.is_live(cluster.now_ms) for lease in leases))
    for number in range(2, last):
        cluster.attach_worker(number)


def _phase(cluster: Cluster, over: Callable[[], bool]) -> tuple[float, float]:
    """Run until `over()`; return the virtual ms and the CPU seconds of the leader's longest
    step.
    """
    cluster.leader_steps_s.clear()
    return cluster.wait(over), max(cluster.leader_steps_s)


def _idle(cluster: Cluster) -> dict[str, float]:
    cluster.spread_renewals()
    cluster.sent_bytes = 0
    cluster.leader_steps_s.clear()
    cluster.run(IDLE_MS)
    begun_s = time.thread_time()
    cluster.leader.coordinator.plan()
    return {
        "Plan, CPU ms": (time.thread_time() - begun_s) * 1000,
        "Idle, kB/s": cluster.sent_bytes / IDLE_MS,
        "Idle, CPU ms/s": sum(cluster.leader_steps_s) * 1e6 / IDLE_MS,
        "State, MB": _size_bytes(cluster.leader) / (1 << 20),
    }


def _size_bytes(root: object) -> int:
    """Return the size of all objects reachable from `root`, excluding code."""
    seen: set[int] = set()
    total, open_ = 0, [root]
    while open_:
        one = open_.pop()
        if id(one) not in seen and not isinstance(one, type | ModuleType | FunctionType):
            seen.add(id(one))
            total += sys.getsizeof(one)
            open_ += gc.get_referents(one)
    return total
