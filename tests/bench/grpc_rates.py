"""Measure gRPC at the application port (`entry`) or between members (`members`).

    make compiled && PYTHONPATH=build/compiled python -m tests.bench.grpc_rates entry

Each cluster has two members. The sender's member only routes, so every owner is on the other one.
The ways alternate within each round, and each ratio is the median of the ratios within the rounds.
"""

from __future__ import annotations

import argparse
import os
import subprocess
import sys
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory

import uvloop

from parti_cli.dev.cluster import DevCluster
from parti_cli.dev.state import Addresses
from parti_http2 import connection
from tests.bench.http_entry import go_echo
from tests.bench.message_path import ECHO, start_routed, through_sdk
from tests.programs import program


@dataclass(frozen=True)
class Pair:
    """A running cluster: the addresses of the routing member, and both sidecars' processes."""

    entry: Addresses
    pids: list[int]

    def cpu_s(self) -> float:
        """Return the processor time of both sidecars so far (Linux only)."""
        files = [
            each for pid in self.pids for each in Path(f"/proc/{pid}/task").glob("*/schedstat")
        ]
        return sum(int(each.read_text().split()[0]) for each in files) / 1e9


@contextmanager
def pair(folder: Path, arguments: Sequence[str] = (), *, tls: bool = False) -> Iterator[Pair]:
    with DevCluster(folder) as cluster:
        router = start_routed(cluster, ECHO, 1, arguments, tls=tls)
        yield Pair(cluster.addresses(router), [each.sidecar.pid for each in cluster.members()])


def alternate(ways: dict[str, Callable[[], tuple]], rounds: int) -> dict[str, list[tuple]]:
    """Return each way's rates and costs by round; every other round runs in reverse order."""
    found: dict[str, list] = {way: [] for way in ways}
    for number in range(rounds):
        for way in reversed(ways) if number % 2 else ways:
            found[way].append(ways[way]())
    return {way: list(zip(*results, strict=True)) for way, results in found.items()}


def ratio(values: Sequence[float], others: Sequence[float]) -> float:
    return median(one / other for one, other in zip(values, others, strict=True))


def entry(folder: Path, rounds: int, seconds: float, *, tls: bool) -> None:
    """Print the rates of a grpc-go client with 64 messages in flight."""
    load = str(program("http-load"))

    with (
        pair(folder / "builtin", tls=tls) as cluster,
        pair(folder / "grpcio", ["--app-server", "grpcio"], tls=tls) as other,
        go_echo(load) as echo,
    ):

        def run(mode: str, address: str, cluster: Pair = cluster) -> tuple[float, float]:
            command, before_s = [load, mode, address, "64", str(seconds)], cluster.cpu_s()
            rate = float(subprocess.check_output(command, timeout=seconds + 60))
            # The generator warms up for a tenth of the time.
            return rate, (cluster.cpu_s() - before_s) / (rate * seconds * 1.1) * 1e6

        ways = {
            "Go echo, with deadlines": partial(run, "deadline", echo),
            "POST /v1/send": partial(run, "http", cluster.entry.http),
            "Send, with deadlines": partial(run, "deadline", cluster.entry.app),
            "Send, with --app-server grpcio": partial(run, "deadline", other.entry.app, other),
            "SendStream, one message per frame": partial(run, "stream", cluster.entry.app),
        }
        found = alternate(ways, rounds)
    (of_echo, _), (of_http, _), *_ = found.values()
    print("| Way | Messages/s | Times HTTP | Share of the echo | Sidecars, µs |")
    print("|---|---|---|---|---|")
    for way, (rates, costs_us) in found.items():
        ratios = f"{ratio(rates, of_http):.2f} | {ratio(rates, of_echo):.2f}"
        print(f"| {way} | {median(rates):,.0f} | {ratios} | {median(costs_us):.0f} |")


def members(folder: Path, rounds: int, seconds: float, *, tls: bool) -> None:
    """Print the SDK's rates over gRPC streams, and their ratios to those over frame streams."""

    def run(cluster: Pair, in_flight: int) -> tuple[float, float]:
        before_s = cluster.cpu_s()
        rate = uvloop.run(through_sdk(cluster.entry.app, in_flight, seconds)).per_second
        # The SDK warms up for a fifth of the time.
        return rate, (cluster.cpu_s() - before_s) / (rate * seconds * 1.2) * 1e6

    print("| In flight | Messages/s | Times frame streams | Sidecars, µs | With frame streams |")
    print("|---|---|---|---|---|")
    with ExitStack() as stack:
        clusters = {
            server: stack.enter_context(pair(folder / server, ["--peer-server", server], tls=tls))
            for server in ("builtin", "grpcio")
        }
        for in_flight in (1, 64, 512):
            ways = {server: partial(run, each, in_flight) for server, each in clusters.items()}
            new, old = alternate(ways, rounds).values()
            rate, times = median(new[0]), ratio(new[0], old[0])
            new_us, old_us = median(new[1]), median(old[1])
            print(f"| {in_flight} | {rate:,.0f} | {times:.2f} | {new_us:.0f} | {old_us:.0f} |")


def main() -> None:
    parts = {"entry": entry, "members": members}
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("part", choices=parts)
    parser.add_argument("--rounds", type=int, default=7)
    parser.add_argument("--seconds", type=float, default=1.0)
    parser.add_argument("--tls", action="store_true", help="between the members")
    given = parser.parse_args()
    modules = "plain" if connection.__file__.endswith(".py") else "compiled"
    print(f"Python {sys.version}, {modules} modules, load {os.getloadavg()[0]:.1f}\n")
    with TemporaryDirectory(prefix="parti-bench-") as folder:
        parts[given.part](Path(folder), given.rounds, given.seconds, tls=given.tls)


if __name__ == "__main__":
    main()
