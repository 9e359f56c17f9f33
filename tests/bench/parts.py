"""The parts of the benchmark. In each, parti and its peer stay up and are measured alternately."""

from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from itertools import product

import pytest
import uvloop

from tests.bench import etcd, group, growth, idle, kv, message_path, messages, moves
from tests.bench.entities import beside_restate
from tests.bench.network import part as network
from tests.bench.report import Report
from tests.bench.rounds import Plan, Run, alternate
from tests.bench.sides import Side
from tests.bench.stats import Spread
from tests.programs import program
from tests.released.programs import LAST_RELEASE, released


@contextmanager
def unless_missing(report: Report) -> Iterator[None]:
    """Skip the rest of the block, and note why, if a program that it needs is unavailable."""
    try:
        yield
    except pytest.skip.Exception as missing:  # raised by `tests.programs`
        report.left_out.append(str(missing))


def measure_group(plan: Plan, report: Report) -> None:
    """(d): the durable Raft log, compared with hashicorp/raft."""
    with ExitStack() as stack:
        peers = []
        if not plan.alone:
            with unless_missing(report):
                peers.append(Side.start(stack, group.durable_group([str(program("raft_go"))])))
        leader = Side.start(stack, group.durable_group())
        for count in plan.in_flight:
            load = group.measure, count, 1, plan.seconds
            theirs = [Run("(d) hashicorp/raft", x.runner(*load), "hashicorp/raft") for x in peers]
            ours = Run("(d) durable group", leader.runner(*load), "log")
            alternate(plan, report, count, [ours], theirs)
        batches = leader.runner(group.measure, 64, 32, plan.seconds)
        alternate(plan, report, 64, [Run("(d) durable group, batches of 32", batches)], [])


def measure_moves(plan: Plan, report: Report) -> None:
    """(e): the pauses of moves and crashes."""
    with moves.moving_cluster() as cluster:
        graceful = uvloop.run(moves.graceful_pauses(cluster, 2 * plan.least_pauses))
    report.figure("(e) pause of a graceful move", graceful)
    for owner, leader in (("an owner", False), ("an owner that leads", True)):
        crashes = moves.crash_pauses(plan.least_pauses, leader=leader)
        report.figure(f"(e) kill -9 of {owner} to serving", crashes)


def measure_placement(plan: Plan, report: Report) -> None:
    """(f): the time to place a large cluster."""
    runs = [idle.placement_ms() for _ in range(max(3, plan.rounds))]
    for case in runs[0]:
        name = f"(f) placement of 10,000 over 100, {case}, ms"
        report.figure(name, Spread.of([run[case] for run in runs]))


def measure_memory(_plan: Plan, report: Report) -> None:
    """(g): idle memory. One round is enough, since it does not depend on the machine's load."""
    fresh, scraped = idle.idle_memory_mb(64)
    _, large = idle.idle_memory_mb(16_384)
    report.figure("(g) idle sidecar with 16,384 partitions, scraped, MB", Spread.of([large]))
    _, encrypted = idle.idle_memory_mb(64, tls=True)
    report.pairs["idle sidecar with TLS, scraped, MB", "without TLS"] = [(encrypted, scraped)]
    old = released(LAST_RELEASE)
    old_fresh, old_scraped = idle.idle_memory_mb(64, command=old.sidecar)
    report.pairs["idle sidecar, scraped, MB", f"parti {old.version}"] = [(scraped, old_scraped)]
    report.pairs["idle sidecar, never scraped, MB", f"parti {old.version}"] = [(fresh, old_fresh)]


def measure_kv(plan: Plan, report: Report) -> None:
    """(h): the key-value store, compared with etcd, whose clients call its leader."""
    with ExitStack() as stack:
        peers = []
        if not plan.alone:
            with unless_missing(report):
                peers.append(Side.start(stack, etcd.etcd_cluster()))
        cluster = Side.start(stack, kv.store_cluster())
        leader = Side(cluster.handle.leader, cluster.pids)
        follower = Side(cluster.handle.follower, cluster.pids)
        for call, count in product((kv.put, kv.get), plan.in_flight):
            kind, load = call.__name__, (kv.measure, call, count, plan.seconds)
            title = f"{kind} at the leader"
            theirs = [
                Run(f"(h) etcd {kind}", x.runner(etcd.measure, kind, count, plan.seconds), "etcd")
                for x in peers
            ]
            alternate(
                plan, report, count, [Run(f"(h) {title}", leader.runner(*load), title)], theirs
            )
            relayed = Run(f"(h) {kind} through a follower", follower.runner(*load))
            alternate(plan, report, count, [relayed], [])


def measure_tls(plan: Plan, report: Report) -> None:
    """(i): messages with and without TLS."""
    with ExitStack() as stack:
        plain = Side.start(stack, message_path.routed_cluster())
        encrypted = Side.start(stack, message_path.routed_cluster(tls=True))
        for count in plan.in_flight:
            load = message_path.through_sdk, count, plan.seconds
            ours = Run("(i) SDK A to B, TLS", encrypted.runner(*load), "messages with TLS")
            theirs = Run("(i) SDK A to B, plain", plain.runner(*load), "without TLS")
            alternate(plan, report, count, [ours], [theirs])


def measure_growth(plan: Plan, report: Report) -> None:
    """(k): the leader's cost by cluster size. One round, since the simulation is deterministic."""
    for members, partitions in plan.sizes:
        report.growth.append(growth.measure(members, partitions))


# The parts that need a quiet machine come first.
PARTS: dict[str, Callable[[Plan, Report], None]] = {
    "messages": messages.measure,
    "network": network.measure,
    "entities": beside_restate.measure,
    "maps": beside_restate.measure_maps,
    "tls": measure_tls,
    "group": measure_group,
    "kv": measure_kv,
    "moves": measure_moves,
    "placement": measure_placement,
    "memory": measure_memory,
    "growth": measure_growth,
}
