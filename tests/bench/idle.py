"""(f) placement of a large cluster, (g) memory of an idle sidecar."""

import tempfile
import time
from collections.abc import Sequence
from contextlib import closing
from http.client import HTTPConnection
from pathlib import Path

from parti_cli.dev.cluster import DevCluster
from parti_cli.dev.launching import SIDECAR_COMMAND
from parti_shard.ids import NO_MEMBER, MemberId, PartitionId
from parti_shard.placement.strategies import Problem, place
from parti_shard.state_machine.policy import Strategy
from tests.bench.usage import resident_mib

MEMBERS = 100
PARTITIONS = 10_000
_SETTLE_S = 5.0


def placement_ms() -> dict[str, float]:
    """Return the ms needed to place all partitions, and to rebalance after a loss and a join."""
    partitions = [PartitionId(p) for p in range(PARTITIONS)]
    members = {MemberId(m): 100 for m in range(1, MEMBERS + 1)}
    unowned = [NO_MEMBER] * PARTITIONS
    cold = Problem(partitions, unowned, unowned, members)
    cold_ms, owners = _timed(cold)
    lost = {m: c for m, c in members.items() if m != 1}
    current = [owner if owner in lost else NO_MEMBER for owner in owners]
    lost_ms, _ = _timed(Problem(partitions, current, owners, lost))
    joined = {**members, MemberId(MEMBERS + 1): 100}
    joined_ms, _ = _timed(Problem(partitions, owners, owners, joined))
    return {"cold": cold_ms, "one lost": lost_ms, "one joined": joined_ms}


def _timed(problem: Problem) -> tuple[float, list[MemberId]]:
    begun = time.perf_counter()
    owners = place(Strategy.BALANCED, problem)
    return (time.perf_counter() - begun) * 1000, owners


def idle_memory_mb(
    partitions: int, *, tls: bool = False, command: Sequence[str] = SIDECAR_COMMAND
) -> tuple[float, float]:
    """Return the resident MB of an idle three-member cluster's leader, before and after a
    scrape.
    """
    with (
        tempfile.TemporaryDirectory(prefix="parti-bench-") as scratch,
        DevCluster(Path(scratch), sidecar_command=command) as cluster,
    ):
        cluster.up(3, partitions=partitions, tls=tls)
        time.sleep(_SETTLE_S)
        leader = cluster.members()[0]
        assert leader.sidecar is not None
        before = resident_mib(leader.sidecar.pid)
        with closing(HTTPConnection(cluster.addresses(leader.name).http, timeout=30)) as http:
            http.request("GET", "/metrics")
            assert b"parti_" in http.getresponse().read()
        return before, resident_mib(leader.sidecar.pid)
