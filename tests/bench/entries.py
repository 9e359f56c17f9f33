"""Compare the sidecar's ports: `python -m tests.bench.entries ways` or `packets`.

`ways` compares the entry APIs, and `packets` times a
server that writes its head and body separately. The sender's member only routes, so every owner is
on another one. One failed message fails the run.
"""

import argparse
import os
import statistics
import subprocess
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from math import nan
from pathlib import Path
from tempfile import TemporaryDirectory

from parti_cli.dev.cluster import DevCluster, Part
from parti_cli.dev.state import Addresses
from tests.bench.report import Report, warnings
from tests.bench.rounds import Plan, Run, alternate
from tests.bench.sides import Side
from tests.bench.stats import Load
from tests.process.http_workers.servers import PATIENT, ask
from tests.programs import program
from tests.released.programs import TODAY
from tests.support.clusters import wait_settled

_LONG_LEASE = ("--lease-ttl-ms", "10000")  # the load saturates every CPU


@contextmanager
def entry_cluster(
    *arguments: str, http_worker: bool = False, tls: bool = False
) -> Iterator[Addresses]:
    """Start an owner that echoes and a member that only routes; yield the latter's addresses."""
    server = [str(program("http-load")), "serve-http"] if http_worker else []
    with (
        TemporaryDirectory(prefix="parti-bench-") as folder,
        DevCluster(Path(folder)) as cluster,
    ):
        cluster.up(
            1,
            worker=server or TODAY.with_sdk("tests.bench.echo_worker"),
            http_path="/messages" if server else "",
            sidecar_arguments=(*_LONG_LEASE, *arguments),
            tls=tls,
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


def from_go(target: Addresses | str, mode: str, in_flight: int, seconds: float) -> Load:
    """Run the load generator in one of its modes, against a member or the echo server."""
    if not isinstance(target, str):
        target = target.http if mode in ("http", "many") else target.app
    command = [str(program("http-load")), mode, target, str(in_flight), str(seconds)]
    return Load(float(subprocess.check_output(command, timeout=seconds + 60)), nan, nan)


def measure_ways(plan: Plan, report: Report, *, tls: bool) -> None:
    """Compare each entry API with a gRPC echo server in Go."""
    with ExitStack() as stack:
        usual = Side.start(stack, entry_cluster(tls=tls))
        plain = Side.start(stack, entry_cluster(http_worker=True, tls=tls))
        echo = Side.start(stack, go_echo(str(program("http-load"))))
        ways = {
            64: [
                ("POST /v1/send", usual, "http"),
                ("POST /v1/send, Go HTTP worker", plain, "http"),
                ("unary Router.Send", usual, "deadline"),
                ("Router.SendStream, one message per frame", usual, "stream"),
            ],
            512: [("POST /v1/send", usual, "http"), ("POST /v1/send-many", usual, "many")],
        }
        for count, rows in ways.items():
            *ours, peer = (
                Run(name, side.runner(from_go, mode, count, plan.seconds), name)
                for name, side, mode in (*rows, ("Go echo", echo, "deadline"))
            )
            alternate(plan, report, count, ours, [peer])


def two_packets_ms() -> float:
    """Return the median latency to Java's server, which sends the body after the head's ACK."""
    server = ["java", "-cp", str(program("hello-java")), "Hello"]
    with TemporaryDirectory(prefix="parti-bench-") as folder, DevCluster(Path(folder)) as cluster:
        cluster.up(1, worker=server, http_path="/messages", sidecar_arguments=_LONG_LEASE)
        address, times = cluster.addresses("m1").http, []
        for _ in range(100):
            began = time.perf_counter()
            assert ask(address, f"/v1/send?key=a&{PATIENT}", "").text.startswith("visit")
            times.append(time.perf_counter() - began)
    return statistics.median(times) * 1000


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("part", choices=("ways", "packets"))
    parser.add_argument("--rounds", type=int, default=7)
    parser.add_argument("--seconds", type=float, default=1.0)
    parser.add_argument("--tls", action="store_true", help="between the members")
    given, report, notes = parser.parse_args(), Report(), warnings()
    if given.part == "packets":
        print(f"Head and body in two packets: {two_packets_ms():.1f} ms")
        return
    measure_ways(Plan(given.rounds, given.seconds), report, tls=given.tls)
    print("\n".join([*report.comparisons(), *notes]))


if __name__ == "__main__":
    main()
