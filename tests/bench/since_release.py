"""The entry APIs and the host beside the last release: `python -m tests.bench.since_release`.

Both versions run their plain modules, with the same load and the same applications in Go.
"""

from __future__ import annotations

import argparse
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from math import nan
from unittest.mock import patch

import uvloop

import parti
from parti_cli.dev import entity_host
from parti_cli.dev.cluster import DevCluster
from tests.bench.entities.cluster import WAIT_S, cluster_on, each
from tests.bench.entities.hosted import HERE
from tests.bench.entities.workers import Counter
from tests.bench.entries import entry_cluster, from_go
from tests.bench.report import Report
from tests.bench.rounds import Plan, Run, alternate
from tests.bench.sides import Side
from tests.bench.stats import ROUNDS_MIN, Load
from tests.bench.usage import cpu_s
from tests.released.programs import LAST_RELEASE, LAST_VERSION, TODAY, Programs, released
from tests.support.postgres import running_postgres
from tests.support.sdks import go_app

# By worker: the name of each way, the load generator's mode, and the messages in flight.
WAYS = {
    "SDK worker": (
        ("unary Router.Send", "grpc", 64),
        ("POST /v1/send", "http", 64),
        ("POST /v1/send-many", "many", 512),
    ),
    "Go HTTP worker": (("POST /v1/send", "http", 64),),
}
HOST_IN_FLIGHT = 256
HOST_CALLS = 2_048  # of each run


def _alternate(
    plan: Plan, report: Report, title: str, count: int, runs: list[Callable[[], Load]]
) -> None:
    for warm_up in runs:
        warm_up()
    today, old = Run(title, runs[0], title), Run(f"{LAST_VERSION}: {title}", runs[1], LAST_VERSION)
    alternate(plan, report, count, [today], [old])


def measure_entries(plan: Plan, report: Report, versions: list[Programs]) -> None:
    """Compare the rates of the entry APIs."""
    for worker, ways in WAYS.items():
        is_http = worker != "SDK worker"
        with ExitStack() as stack:
            sides = [
                Side.start(stack, entry_cluster(programs=x, http_worker=is_http)) for x in versions
            ]
            for way, mode, count in ways:
                runs = [side.runner(from_go, mode, count, plan.seconds) for side in sides]
                _alternate(plan, report, f"{way}, {worker}", count, runs)


@contextmanager
def _hosted(url: str, programs: Programs) -> Iterator[DevCluster]:
    """Start one member with this version's sidecar and host."""
    with (
        patch.object(entity_host, "OWN_PROGRAM", (programs.python, "-I", "-m")),
        cluster_on(url, members=1, programs=programs, hosted=go_app(HERE / "go")) as cluster,
    ):
        yield cluster


async def _add_all(address: str) -> None:
    async with parti.Client(address) as client:

        def add(number: int):
            return client.entity(Counter, str(number % 1_024), timeout=WAIT_S).add()

        await each(HOST_CALLS, add, HOST_IN_FLIGHT)


def _host_calls(cluster: DevCluster) -> Load:
    """Return the rate that the host's process would reach with one core to itself."""
    host = [cluster.member("m1").host.pid]
    before_s = cpu_s(host)
    uvloop.run(_add_all(cluster.addresses("m1").app))
    each_s = (cpu_s(host) - before_s) / HOST_CALLS
    return Load(1 / each_s, nan, nan, each_s * 1e6)


def measure_host(plan: Plan, report: Report, versions: list[Programs]) -> None:
    """Compare the CPU time that the host's process takes for a call."""
    with ExitStack() as stack:
        postgres = stack.enter_context(running_postgres())
        clusters = [stack.enter_context(_hosted(postgres.fresh_url(), x)) for x in versions]
        runs = [partial(_host_calls, cluster) for cluster in clusters]
        _alternate(plan, report, "calls by the host's own CPU time", HOST_IN_FLIGHT, runs)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=ROUNDS_MIN, help="the fewest for each row")
    parser.add_argument("--limit", type=float, default=15, help="the most seconds for each row")
    given = parser.parse_args()
    plan, report = Plan(given.rounds, 0.4, given.limit), Report()
    versions = [TODAY, released(LAST_RELEASE)]
    measure_entries(plan, report, versions)
    measure_host(plan, report, versions)
    print("\n".join(report.comparisons()))


if __name__ == "__main__":
    main()
