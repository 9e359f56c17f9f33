"""Compare the entry APIs with one Go load generator: `python -m tests.bench.http_entry`.

Each cluster has two members. The sender's member only routes, so every owner is on the other one.
The APIs alternate within each round and the median of the rounds is printed, so that a busy machine
affects all alike.
"""

from __future__ import annotations

import argparse
import os
import statistics
import subprocess
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory

from parti_cli.dev.cluster import DevCluster, Part
from parti_cli.dev.state import Addresses
from tests.process.http_workers.servers import PATIENT, ask
from tests.programs import program
from tests.released.programs import TODAY, Programs, released
from tests.support.clusters import wait_settled

_LONG_LEASE = ("--lease-ttl-ms", "10000")  # the load saturates every CPU
ECHO = "plain Go gRPC echo, no parti"
RELEASED = "unary Router.Send of 0.1, SDK worker"


@contextmanager
def entry_cluster(
    folder: Path, programs: Programs, server: Sequence[str] = ()
) -> Iterator[Addresses]:
    with DevCluster(folder, sidecar_command=programs.sidecar) as cluster:
        cluster.up(
            1,
            worker=server or programs.with_sdk("tests.bench.echo_worker"),
            http_path="/messages" if server else "",
            sidecar_arguments=_LONG_LEASE,
        )
        no_server = ["--worker-url", ""] if server else []
        router = cluster.add(sidecar_arguments=["--role", "router", *no_server])
        cluster.kill(router, Part.WORKER)
        wait_settled(cluster)
        yield cluster.addresses(router)


@contextmanager
def go_echo(load: str) -> Iterator[str]:
    with subprocess.Popen(
        [load, "serve-grpc"], env=os.environ | {"PORT": "0"}, stdout=subprocess.PIPE, text=True
    ) as server:
        assert server.stdout is not None
        try:
            yield server.stdout.readline().strip()
        finally:
            server.kill()


def measure(folder: Path, rounds: int, seconds: float) -> dict[tuple[str, int], float]:
    """Return messages a second by API and number in flight. One failed message fails the run."""
    load, baseline = str(program("http-load")), released()
    with ExitStack() as stack:
        old = stack.enter_context(entry_cluster(folder / "old", baseline))
        sdk = stack.enter_context(entry_cluster(folder / "sdk", TODAY))
        plain = stack.enter_context(entry_cluster(folder / "go", TODAY, [load, "serve-http"]))
        ways = {
            (ECHO, 64): ("grpc", stack.enter_context(go_echo(load))),
            (RELEASED, 64): ("grpc", old.app),
            ("unary Router.Send, SDK worker", 64): ("grpc", sdk.app),
            ("POST /v1/send, SDK worker", 64): ("http", sdk.http),
            ("POST /v1/send, SDK worker", 512): ("http", sdk.http),
            ("POST /v1/send, Go HTTP worker", 64): ("http", plain.http),
            ("POST /v1/send-many, SDK worker", 512): ("many", sdk.http),
        }
        rates: dict[tuple[str, int], list[float]] = {way: [] for way in ways}
        for _ in range(rounds):
            for way, target in ways.items():
                command = [load, *target, str(way[1]), str(seconds)]
                rates[way].append(float(subprocess.check_output(command, timeout=seconds + 60)))
    return {way: statistics.median(each) for way, each in rates.items()}


def two_packets_ms(folder: Path) -> float:
    """Return the median latency to Java's server, which sends the body after the head's ACK."""
    server = ["java", "-cp", str(program("hello-java")), "Hello"]
    with DevCluster(folder / "java") as cluster:
        cluster.up(1, worker=server, http_path="/messages", sidecar_arguments=_LONG_LEASE)
        address, times = cluster.addresses("m1").http, []
        for _ in range(100):
            began = time.perf_counter()
            assert ask(address, f"/v1/send?key=a&{PATIENT}", "").text.startswith("visit")
            times.append(time.perf_counter() - began)
    return statistics.median(times) * 1000


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--seconds", type=float, default=1.5)
    given = parser.parse_args()
    with TemporaryDirectory(prefix="parti-bench-") as folder:
        rates = measure(Path(folder), given.rounds, given.seconds)
        print(f"Head and body in two packets: {two_packets_ms(Path(folder)):.1f} ms\n")
    print("| Way | In flight | Messages/s | Times `Send` of 0.1 | Share of the echo |")
    print("|---|---|---|---|---|")
    for (way, in_flight), rate in rates.items():
        times, share = rate / rates[RELEASED, 64], rate / rates[ECHO, 64]
        print(f"| {way} | {in_flight} | {rate:,.0f} | {times:.1f} | {share:.2f} |")


if __name__ == "__main__":
    main()
