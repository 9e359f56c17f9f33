"""(k) What a cluster costs its leader as members and partitions grow."""

from __future__ import annotations

import gc
import sys
import time
from collections.abc import Callable
from types import FunctionType, ModuleType

from parti_shard.ids import NO_MEMBER, MemberId
from tests.bench.growth_world import Cluster

SIZES = ((10, 64), (10, 4_096), (10, 65_536), (50, 4_096), (200, 4_096))
IDLE_MS = 2_000


def measure(members: int, partitions: int) -> dict[str, float]:
    """Workers start, but not at the leader; the last one joins; all idle; the last member dies.

    The garbage collector is off: here it would walk through all members' tables, not one.
    """
    gc.disable()
    try:
        return _life(Cluster(members, partitions), MemberId(members))
    finally:
        gc.enable()


def _life(cluster: Cluster, last: MemberId) -> dict[str, float]:
    table = cluster.leader.table
    _attach_all_but(cluster, last)
    figures = _phase(cluster, "start", lambda: NO_MEMBER not in table.owner)
    cluster.run(IDLE_MS)
    cluster.attach_worker(last)
    share = table.partitions // (len(cluster.nodes) - 1)
    figures |= _phase(cluster, "join", lambda: table.owner.count(last) >= share)
    figures |= _idle(cluster)
    del cluster.nodes[last]
    return figures | _phase(cluster, "failover", lambda: {last, NO_MEMBER}.isdisjoint(table.owner))


def _attach_all_but(cluster: Cluster, last: MemberId) -> None:
    """The leader hears of all workers at once; otherwise the first would get everything."""
    members = [node.member for node in cluster.nodes.values()]
    cluster.wait(lambda: all(member.lease_remaining_ms(cluster.now_ms) for member in members))
    for number in range(2, last):
        cluster.attach_worker(number)


def _phase(cluster: Cluster, name: str, over: Callable[[], bool]) -> dict[str, float]:
    cluster.leader_steps_s.clear()
    return {
        f"{name}, virtual ms": cluster.wait(over),
        f"{name}, leader's CPU ms": sum(cluster.leader_steps_s) * 1000,
        f"{name}, leader's longest turn ms": max(cluster.leader_steps_s) * 1000,
    }


def _idle(cluster: Cluster) -> dict[str, float]:
    cluster.spread_renewals()
    cluster.sent_bytes = 0
    cluster.leader_steps_s.clear()
    cluster.run(IDLE_MS)
    begun_s = time.thread_time()
    cluster.leader.coordinator.plan()
    return {
        "plan, CPU ms": (time.thread_time() - begun_s) * 1000,
        "idle, kB/s of all members": cluster.sent_bytes / IDLE_MS,
        "idle, leader's CPU ms/s": sum(cluster.leader_steps_s) * 1e6 / IDLE_MS,
        "leader's state, MB": _size_bytes(cluster.leader) / (1 << 20),
    }


def _size_bytes(root: object) -> int:
    """Of all that can be reached from it, code left out."""
    seen: set[int] = set()
    total, open_ = 0, [root]
    while open_:
        one = open_.pop()
        if id(one) not in seen and not isinstance(one, type | ModuleType | FunctionType):
            seen.add(id(one))
            total += sys.getsizeof(one)
            open_ += gc.get_referents(one)
    return total
