"""Compare the profile-guided build with the usual one: `python -m tests.bench.builds`.

First run `make compiled`, and again with `PARTI_COMPILE=profile`. A copy of the usual build is the
control, whose ratios show the noise. Each build keeps its cluster up in a child process, and each
round measures the three in a new order. A star marks a load that the training lacks.
"""

from __future__ import annotations

import argparse
import json
import os
import shutil
import subprocess
import sys
from collections.abc import Callable
from contextlib import ExitStack
from math import nan
from pathlib import Path
from random import Random
from tempfile import TemporaryDirectory

import parti
from parti_cli.dev.cluster import DevCluster
from tests.bench import group, kv
from tests.bench.against import ask
from tests.bench.entities.cluster import WAIT_S, cluster_on
from tests.bench.entities.speed import rate_of
from tests.bench.entities.workers import Counter
from tests.bench.entries import entry_cluster, from_go
from tests.bench.message_path import routed_cluster, through_sdk
from tests.bench.sides import Side
from tests.bench.stats import Load, Ratio
from tests.support.layout import ROOT

Loads = dict[str, Callable[[], Load]]


def messages(stack: ExitStack, seconds: float) -> Loads:
    entries = Side.start(stack, entry_cluster())
    sdk = Side(entries.handle.app, entries.pids)
    return {
        "a lone message": sdk.runner(through_sdk, 1, seconds),
        "messages, 64 in flight": sdk.runner(through_sdk, 64, seconds),
        "messages, 512 in flight *": sdk.runner(through_sdk, 512, seconds),
        "messages of 1 MiB *": sdk.runner(through_sdk, 4, seconds, 1 << 20),
        "unary Router.Send from Go": entries.runner(from_go, "deadline", 64, seconds),
        "Router.SendStream from Go *": entries.runner(from_go, "stream", 64, seconds),
        "POST /v1/send-many *": entries.runner(from_go, "many", 512, seconds),
    }


def tls(stack: ExitStack, seconds: float) -> Loads:
    side = Side.start(stack, routed_cluster(tls=True))
    return {"messages with TLS, 64 in flight": side.runner(through_sdk, 64, seconds)}


def store(stack: ExitStack, seconds: float) -> Loads:
    cluster = Side.start(stack, kv.store_cluster())
    leader = Side(cluster.handle.leader, cluster.pids)
    return {
        "a lone put": leader.runner(kv.measure, kv.put, 1, seconds),
        "puts, 512 in flight *": leader.runner(kv.measure, kv.put, 512, seconds),
        "gets, 64 in flight": leader.runner(kv.measure, kv.get, 64, seconds),
    }


def log(stack: ExitStack, seconds: float) -> Loads:
    leader = Side.start(stack, group.durable_group())
    return {"the log alone, 64 in flight *": leader.runner(group.measure, 64, 1, seconds)}


def entities(stack: ExitStack, seconds: float) -> Loads:
    async def measure(cluster: DevCluster) -> Load:
        async with parti.Client(cluster.addresses("m1").app) as client:

            def add(key: int):
                return client.entity(Counter, str(key), timeout=WAIT_S).add()

            return Load(await rate_of(add, 64, seconds), nan, nan)

    url = f"sqlite:///{stack.enter_context(TemporaryDirectory())}/entities.db"
    side = Side.start(stack, cluster_on(url, members=1))
    return {"entity calls, 64 in flight *": side.runner(measure)}


PARTS = {part.__name__: part for part in (messages, tls, store, log, entities)}


def serve(part: str, seconds: float) -> None:
    """Start a part's cluster, and measure each load whose name arrives on standard input."""
    with ExitStack() as stack:
        loads = PARTS[part](stack, seconds)
        print(json.dumps([parti.__file__, *loads]), flush=True)
        for line in sys.stdin:
            load = loads[line.strip()]()
            print(json.dumps([load.per_second, load.cpu_us]), flush=True)


def compare(part: str, builds: list[Path], rounds: int, seconds: float) -> None:
    """Print a row for each load of a part, with the ratios of the other builds to the first."""
    command = [sys.executable, "-m", __spec__.name, f"--serve={part}", f"--seconds={seconds}"]
    with ExitStack() as stack:
        children, shuffler = [], Random(part)
        for build in builds:
            environment = os.environ | {"PYTHONPATH": str(build)}
            pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
            children.append(subprocess.Popen(command, cwd=ROOT, env=environment, **pipes))
            module, *names = ask(stack.enter_context(children[-1]), b"")
            assert Path(module).is_relative_to(build), f"{build} has no packages: {module} ran"
        for name in names:
            runs = {child: [] for child in children}
            for _ in range(1 + rounds):  # the first one warms up
                for child in shuffler.sample(children, len(children)):
                    runs[child].append(ask(child, f"{name}\n".encode()))
            usual, *others = (each[1:] for each in runs.values())
            ratios = (
                Ratio.of([(x[at], y[at]) for x, y in zip(other, usual, strict=True)])
                for other in others
                for at in (0, 1)
            )
            print(f"| {name} | {' | '.join(map(str, ratios))} |", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m tests.bench.builds", description=__doc__)
    parser.add_argument("--usual", type=Path, default=ROOT / "build" / "compiled")
    parser.add_argument("--profiled", type=Path, default=ROOT / "build" / "profiled")
    parser.add_argument("--only", choices=PARTS, nargs="+", default=list(PARTS))
    parser.add_argument("--rounds", type=int, default=30)
    parser.add_argument("--seconds", type=float, default=0.25, help="duration of each run")
    parser.add_argument("--serve", choices=PARTS, help=argparse.SUPPRESS)
    given = parser.parse_args()
    if given.serve:
        serve(given.serve, given.seconds)
        return
    with TemporaryDirectory(prefix="parti-bench-") as folder:
        control = Path(folder, "control")
        shutil.copytree(given.usual, control, ignore=shutil.ignore_patterns(".mypyc"))
        builds = [given.usual.resolve(), given.profiled.resolve(), control]
        print("| Ratios to the usual build | Rate | CPU | Control's rate | Control's CPU |")
        for part in given.only:
            compare(part, builds, given.rounds, given.seconds)
    print(f"Load average: {os.getloadavg()[0]:.1f}")


if __name__ == "__main__":
    main()
