"""The parts of the benchmark. In each, parti and its peer stay up and are measured alternately."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from itertools import product

import pytest
import uvloop

from tests.bench import etcd, group, growth, idle, kv, message_path, moves, nats_peer, yardstick
from tests.bench.report import Report
from tests.bench.stats import Spread
from tests.programs import program
from tests.released.programs import released

IN_FLIGHT = (1, 64, 512)


@dataclass(frozen=True, slots=True)
class Plan:
    """How much is measured."""

    rounds: int
    seconds: float
    alone: bool  # skip the peers that only the benchmark installs
    least_pauses: int = 50
    sizes: tuple[tuple[int, int], ...] = growth.SIZES


@contextmanager
def unless_missing(report: Report) -> Iterator[None]:
    """Skip the rest of the block, and note why, if a program that it needs is unavailable."""
    try:
        yield
    except pytest.skip.Exception as missing:  # raised by `tests.programs`
        report.left_out.append(str(missing))


def measure_path(plan: Plan, report: Report) -> None:
    """(a), (b), (c): messages through the SDK and unary gRPC, compared with a plain gRPC echo."""
    with message_path.one_worker_cluster() as address, yardstick.echo_server() as echo:
        for count in IN_FLIGHT * plan.rounds:
            unit = uvloop.run(yardstick.measure(echo, count, plan.seconds))
            report.load(f"(a) unary echo, {count} in flight", unit)
            sdk = uvloop.run(message_path.through_sdk(address, count, plan.seconds))
            report.load(f"(b) SDK A to B, {count} in flight", sdk)
            unary = uvloop.run(message_path.through_unary(address, count, plan.seconds))
            report.load(f"(c) unary Send A to B, {count} in flight", unary)
            report.compare("messages", count, sdk, "gRPC echo", unit)
            report.compare("unary messages", count, unary, "gRPC echo", unit)


def measure_group(plan: Plan, report: Report) -> None:
    """(d): the durable Raft log, compared with hashicorp/raft."""
    with ExitStack() as stack:
        peer = None
        if not plan.alone:
            with unless_missing(report):
                peer = stack.enter_context(group.durable_group([str(program("raft_go"))]))
        leader = stack.enter_context(group.durable_group())
        for writers, batch in ((1, 1), (64, 1), (512, 1), (64, 32)) * plan.rounds:
            ours = group.measure(leader, writers, batch, plan.seconds)
            report.load(f"(d) durable group, {writers} writers x {batch}", ours)
            if peer and batch == 1:
                theirs = group.measure(peer, writers, batch, plan.seconds)
                report.load(f"(d) hashicorp/raft, {writers} writers", theirs)
                report.compare("log", writers, ours, "hashicorp/raft", theirs)


def measure_moves(plan: Plan, report: Report) -> None:
    """(e): the pauses of moves and crashes."""
    with moves.moving_cluster() as cluster:
        graceful = uvloop.run(moves.graceful_pauses(cluster, 2 * plan.least_pauses))
        report.figure("(e) pause of a graceful move", graceful)
        for owner, leader in (("an owner", False), ("an owner that leads", True)):
            crashes = moves.crash_pauses(cluster, plan.least_pauses, leader=leader)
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
    old = released()
    old_fresh, old_scraped = idle.idle_memory_mb(64, command=old.sidecar)
    report.pairs["idle sidecar, scraped, MB", f"parti {old.version}"] = [(scraped, old_scraped)]
    report.pairs["idle sidecar, never scraped, MB", f"parti {old.version}"] = [(fresh, old_fresh)]


def measure_kv(plan: Plan, report: Report) -> None:
    """(h): the key-value store, compared with etcd, whose clients call its leader."""
    with ExitStack() as stack:
        peer = None
        if not plan.alone:
            with unless_missing(report):
                peer = stack.enter_context(etcd.etcd_cluster())
        addresses = stack.enter_context(kv.store_cluster())
        for _, call, count in product(range(plan.rounds), (kv.put, kv.get), IN_FLIGHT):
            kind = call.__name__
            relayed = uvloop.run(kv.measure(addresses.follower, call, count, plan.seconds))
            report.load(f"(h) {kind} through the follower, {count} clients", relayed)
            ours = uvloop.run(kv.measure(addresses.leader, call, count, plan.seconds))
            report.load(f"(h) {kind} through the leader, {count} clients", ours)
            if peer:
                theirs = etcd.measure(peer, kind, count, plan.seconds)
                report.load(f"(h) etcd {kind}, {count} clients", theirs)
                report.compare(f"{kind} at the leader", count, ours, "etcd", theirs)


def measure_tls(plan: Plan, report: Report) -> None:
    """(i): messages with and without TLS."""
    with (
        message_path.one_worker_cluster() as plain,
        message_path.one_worker_cluster(tls=True) as encrypted,
    ):
        variants = [("plain", plain), ("TLS", encrypted)]
        for number, count in product(range(plan.rounds), IN_FLIGHT):
            loads = {}
            for kind, address in variants if number % 2 else reversed(variants):
                load = uvloop.run(message_path.through_sdk(address, count, plan.seconds))
                loads[kind] = report.load(f"(i) SDK A to B, {kind}, {count} in flight", load)
            report.compare("messages with TLS", count, loads["TLS"], "without TLS", loads["plain"])


def measure_nats(plan: Plan, report: Report) -> None:
    """(j): messages, compared with NATS request and reply."""
    with nats_peer.nats_clients() as peers, message_path.one_worker_cluster() as address:
        for count in IN_FLIGHT * plan.rounds:
            ours = uvloop.run(message_path.through_sdk(address, count, plan.seconds))
            report.load(f"(j) parti, {count} in flight", ours)
            for peer, command in peers.items():
                theirs = nats_peer.measure(command, count, plan.seconds)
                report.load(f"(j) {peer}, {count} in flight", theirs)
                report.compare("messages", count, ours, peer, theirs)


def measure_growth(plan: Plan, report: Report) -> None:
    """(k): the leader's cost by cluster size. One round, since the simulation is deterministic."""
    for members, partitions in plan.sizes:
        report.growth.append(growth.measure(members, partitions))


# The parts that need a quiet machine come first.
PARTS: dict[str, Callable[[Plan, Report], None]] = {
    "nats": measure_nats,
    "tls": measure_tls,
    "group": measure_group,
    "kv": measure_kv,
    "path": measure_path,
    "moves": measure_moves,
    "placement": measure_placement,
    "memory": measure_memory,
    "growth": measure_growth,
}
