"""`make bench`: measures everything in one run, prints a table and writes JSON.

Absolute figures vary between machines and hours; compare the ratios to the yardstick, which are
taken within each round. `--quick` takes one short round (its figures are no result, it only shows
that everything runs); `--only path,group,...` leaves parts out.
"""

from __future__ import annotations

import argparse
import json
import os
import platform
import sys
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import pytest
import uvloop

from tests.bench import etcd, group, growth, idle, kv, message_path, moves, nats_peer, yardstick
from tests.bench.stats import Load, Loads, Pauses, Spread
from tests.compiled import MODULES, is_compiled

WRITERS = ((1, 1), (64, 1), (512, 1), (64, 32))
IN_FLIGHT = (1, 64, 512)


@dataclass(slots=True)
class Report:
    """Figures by name, and the sentences of the table."""

    rounds: int
    seconds: float
    least_pauses: int
    sizes: tuple[tuple[int, int], ...] = growth.SIZES
    figures: dict[str, Spread | Pauses] = field(default_factory=dict)
    loads: dict[str, list[Load]] = field(default_factory=dict)
    ratios: dict[str, list[float]] = field(default_factory=dict)

    def load(self, name: str, load: Load, yardstick: Load | None = None) -> Load:
        """One run of a closed loop; with a yardstick of the same round, its ratio to that."""
        self.loads.setdefault(name, []).append(load)
        if yardstick is not None:
            ratio = load.per_second / yardstick.per_second
            self.ratios.setdefault(f"{name} / yardstick 64", []).append(ratio)
        say(f"  {name}: {load.per_second:,.0f}/s p50 {load.p50_ms:.2f} p99 {load.p99_ms:.2f} ms")
        return load

    def figure(self, name: str, figure: Spread | Pauses) -> None:
        """What is no closed loop."""
        self.figures[name] = figure
        say(f"  {name}: {figure}")

    def as_dict(self) -> dict[str, Any]:
        """Everything, for JSON."""
        loads = {}
        for name, runs in self.loads.items():
            of = Loads.of(runs)
            loads[name] = {
                "per_second": of.per_second.as_dict(),
                "p50_ms": of.p50_ms.as_dict(),
                "p99_ms": of.p99_ms.as_dict(),
            }
        ratios = {name: Spread.of(values).as_dict() for name, values in self.ratios.items()}
        return {
            "machine": machine(),
            "rounds": self.rounds,
            "seconds_per_run": self.seconds,
            "loads": loads,
            "ratios": ratios,
            **{name: figure.as_dict() for name, figure in self.figures.items()},
        }

    def table(self) -> str:
        """Medians (lowest..highest) of the rounds."""
        lines = [f"{'load':44}{'per second':>34}{'p50 ms':>26}{'p99 ms':>28}"]
        for name, runs in self.loads.items():
            of = Loads.of(runs)
            lines.append(f"{name:44}{of.per_second!s:>34}{of.p50_ms!s:>26}{of.p99_ms!s:>28}")
        lines += [""] + [f"{name:60}{Spread.of(v)!s:>30}" for name, v in self.ratios.items()]
        lines += [""] + [f"{name:60}{figure!s:>30}" for name, figure in self.figures.items()]
        return "\n".join(lines)


def say(line: str) -> None:
    """Progress, at once."""
    sys.stderr.write(line + "\n")
    sys.stderr.flush()


def machine() -> dict[str, Any]:
    """What the figures were taken on."""
    return {
        "python": platform.python_version(),
        "system": f"{platform.system()} {platform.release()} {platform.machine()}",
        "compiled": all(map(is_compiled, MODULES)),
        "cores": os.cpu_count(),
        "load_before": os.getloadavg()[0],
    }


def measure_yardstick(report: Report) -> Load:
    """One round of (a); gives the run with 64 callers."""
    with yardstick.echo_server() as address:
        one = uvloop.run(yardstick.measure(address, 1, report.seconds))
        report.load("(a) unary echo, 1 in flight", one)
        many = uvloop.run(yardstick.measure(address, 64, report.seconds))
        return report.load("(a) unary echo, 64 in flight", many)


def measure_path(report: Report) -> None:
    """(b) and (c)."""
    with message_path.one_worker_cluster() as address:
        for _ in range(report.rounds):
            unit = measure_yardstick(report)
            for count in IN_FLIGHT:
                sdk = uvloop.run(message_path.through_sdk(address, count, report.seconds))
                report.load(f"(b) SDK A to B, {count} in flight", sdk, unit)
            for count in IN_FLIGHT:
                unary = uvloop.run(message_path.through_unary(address, count, report.seconds))
                report.load(f"(c) unary Send A to B, {count} in flight", unary, unit)
    ones = zip(
        report.loads["(b) SDK A to B, 1 in flight"],
        report.loads["(a) unary echo, 1 in flight"],
        strict=False,
    )
    report.ratios["(b) p50 of 1 in flight / yardstick's p50 of 1"] = [
        sdk.p50_ms / unit.p50_ms for sdk, unit in ones
    ]


def measure_group(report: Report) -> None:
    """(d)."""
    with group.durable_group() as leader:
        for _ in range(report.rounds):
            unit = measure_yardstick(report)
            for writers, batch in WRITERS:
                load = group.measure(leader, writers, batch, report.seconds)
                report.load(f"(d) durable group, {writers} writers x {batch}", load, unit)


def measure_moves(report: Report) -> None:
    """(e)."""
    enough = report.least_pauses
    with moves.moving_cluster() as cluster:
        graceful = uvloop.run(moves.graceful_pauses(cluster, 2 * enough))
        report.figure("(e) pause of a graceful move", graceful)
        for owner, leader in (("an owner", False), ("an owner that leads", True)):
            crashes = moves.crash_pauses(cluster, enough, leader=leader)
            report.figure(f"(e) kill -9 of {owner} to serving", crashes)


def measure_placement(report: Report) -> None:
    """(f)."""
    runs = [idle.placement_ms() for _ in range(max(3, report.rounds))]
    for case in runs[0]:
        name = f"(f) placement of 10,000 over 100, {case}, ms"
        report.figure(name, Spread.of([run[case] for run in runs]))


def measure_memory(report: Report) -> None:
    """(g)."""
    for partitions in (64, 16_384):
        name = f"(g) idle sidecar with {partitions} partitions, MB"
        runs = [idle.idle_memory_mb(partitions) for _ in range(report.rounds)]
        report.figure(name, Spread.of(runs))


def measure_tls(report: Report) -> None:
    """(i): both clusters run all the time, and take turns."""
    with (
        message_path.one_worker_cluster() as plain,
        message_path.one_worker_cluster(tls=True) as encrypted,
    ):
        for number in range(report.rounds):
            for count in IN_FLIGHT:
                turns = [("plain", plain), ("TLS", encrypted)]
                rates = {}
                for kind, address in turns if number % 2 else reversed(turns):
                    load = uvloop.run(message_path.through_sdk(address, count, report.seconds))
                    report.load(f"(i) SDK A to B, {kind}, {count} in flight", load)
                    rates[kind] = load.per_second
                name = f"(i) TLS / plain, {count} in flight"
                report.ratios.setdefault(name, []).append(rates["TLS"] / rates["plain"])
    runs = [idle.idle_memory_mb(64, tls=True) for _ in range(report.rounds)]
    report.figure("(i) idle sidecar with TLS, MB", Spread.of(runs))


def measure_kv(report: Report) -> None:
    """(h): rounds of parti and etcd take turns."""
    for _ in range(report.rounds):
        peer = measure_etcd(report) if etcd.is_there() else {}
        with kv.store_cluster() as addresses:
            for at, address in (("leader", addresses.leader), ("follower", addresses.follower)):
                for kind, call in (("put", kv.put), ("get", kv.get)):
                    for count in IN_FLIGHT:
                        load = uvloop.run(kv.measure(address, call, count, report.seconds))
                        name = f"(h) {kind} through the {at}, {count} clients"
                        report.load(name, load)
                        if (kind, count) in peer:
                            ratio = load.per_second / peer[kind, count].per_second
                            report.ratios.setdefault(f"{name} / etcd", []).append(ratio)


def measure_etcd(report: Report) -> dict[tuple[str, int], Load]:
    """The same by etcd, whose clients ask its leader."""
    with etcd.etcd_cluster() as endpoints:
        return {
            (kind, count): report.load(
                f"(h) etcd {kind}, {count} clients",
                etcd.measure(endpoints, kind, count, report.seconds),
            )
            for kind in ("put", "get")
            for count in IN_FLIGHT
        }


def measure_nats(report: Report) -> None:
    """(j): parti and NATS run all the time, and take turns."""
    with nats_peer.nats_clients() as peers, message_path.one_worker_cluster() as address:
        for count in IN_FLIGHT * report.rounds:
            name = f"(j) parti, {count} in flight"
            ours = uvloop.run(message_path.through_sdk(address, count, report.seconds))
            report.load(name, ours)
            for kind, command in peers.items():
                peer = nats_peer.measure(command, count, report.seconds)
                report.load(f"(j) {kind}, {count} in flight", peer)
                what = "p50_ms" if count == 1 else "per_second"
                ratio = getattr(ours, what) / getattr(peer, what)
                report.ratios.setdefault(f"{name} / {kind}, {what}", []).append(ratio)


def measure_growth(report: Report) -> None:
    """(k): one round, for the simulation plays out the same each time."""
    for members, partitions in report.sizes:
        for name, value in growth.measure(members, partitions).items():
            report.figure(f"(k) {members} x {partitions}: {name}", Spread.of([value]))


MEASURES: dict[str, Callable[[Report], None]] = {
    "path": measure_path,
    "group": measure_group,
    "moves": measure_moves,
    "placement": measure_placement,
    "memory": measure_memory,
    "kv": measure_kv,
    "tls": measure_tls,
    "nats": measure_nats,
    "growth": measure_growth,
}


def parts(text: str) -> list[str]:
    """What `--only` names."""
    named = text.split(",")
    if unknown := [part for part in named if part not in MEASURES]:
        message = f"no part {', '.join(map(repr, unknown))}; there are {', '.join(MEASURES)}"
        raise argparse.ArgumentTypeError(message)
    return named


def main() -> None:
    """Run the parts that were asked for."""
    parser = argparse.ArgumentParser(prog="python -m tests.bench", description=__doc__)
    every = ",".join(MEASURES)
    parser.add_argument("--only", type=parts, default=every, metavar="PART,...", help=f"of {every}")
    parser.add_argument("--quick", action="store_true", help="one short round")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seconds", type=float, default=5.0, help="of each run")
    parser.add_argument("--out", type=Path, default=Path("bench-results"))
    arguments = parser.parse_args()
    if arguments.rounds < 1 or not arguments.seconds > 0:
        parser.error("--rounds must be at least 1, and --seconds above 0")
    if arguments.quick:
        report = Report(rounds=1, seconds=0.3, least_pauses=1, sizes=growth.SIZES[:1])
    else:
        report = Report(rounds=arguments.rounds, seconds=arguments.seconds, least_pauses=100)
    for part in arguments.only:
        say(f"measuring {part}")
        try:
            MEASURES[part](report)
        except pytest.skip.Exception as missing:  # how `tests.programs` says it
            say(f"  left out: {missing}")
    out: Path = arguments.out
    out.mkdir(exist_ok=True)
    path = out / f"{time.strftime('%Y%m%d-%H%M%S')}.json"
    path.write_text(json.dumps(report.as_dict(), indent=2) + "\n")
    print(report.table())
    print(f"\nwritten to {path}")


if __name__ == "__main__":
    main()
