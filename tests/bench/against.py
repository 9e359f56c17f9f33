"""Compare two versions by the clock: `python -m tests.bench.against [BEFORE [AFTER]]`.

Each version keeps its cluster up in a child process, and each round measures them in a new order.
The CPU time includes the client and all servers. A star marks a load that the training of the
profile-guided build lacks.
"""

import argparse
import asyncio
import json
import os
import shutil
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from functools import partial
from math import nan
from pathlib import Path
from random import Random
from tempfile import TemporaryDirectory

import parti
from parti_cli.dev.cluster import DevCluster
from parti_cli.dev.gateway import gateway_flags
from tests.bench import group, kv
from tests.bench.builds import add_build_arguments, chosen_builds
from tests.bench.entities.cluster import WAIT_S, cluster_on
from tests.bench.entities.hosted import HERE
from tests.bench.entities.speed import rate_of
from tests.bench.entities.workers import Counter, Tally
from tests.bench.entries import entry_cluster, from_go
from tests.bench.gateway import add_router
from tests.bench.message_path import routed_cluster, through_sdk
from tests.bench.messages import runners
from tests.bench.rounds import Cell
from tests.bench.sides import Side
from tests.bench.stats import Load, Ratio
from tests.programs import program
from tests.support.layout import ROOT
from tests.support.sdks import go_app

Loads = dict[str, Callable[[], Load]]
TRACE = {"traceparent": f"00-{'1' * 32}-{'2' * 16}-00"}


def messages(stack: ExitStack, seconds: float) -> Loads:
    side = Side.start(stack, routed_cluster())
    return {
        "a lone message": side.runner(through_sdk, 1, seconds),
        "messages, 64 in flight": side.runner(through_sdk, 64, seconds),
        "the same with a header": side.runner(partial(through_sdk, headers=TRACE), 64, seconds),
        "messages, 512 in flight *": side.runner(through_sdk, 512, seconds),
        "messages of 64 KiB *": side.runner(through_sdk, 16, seconds, 64 << 10),
        "messages of 1 MiB *": side.runner(through_sdk, 4, seconds, 1 << 20),
    }


def tls(stack: ExitStack, seconds: float) -> Loads:
    side = Side.start(stack, routed_cluster(tls=True))
    return {
        "a lone message with TLS": side.runner(through_sdk, 1, seconds),
        "messages with TLS, 64 in flight": side.runner(through_sdk, 64, seconds),
    }


def go(stack: ExitStack, seconds: float) -> Loads:
    runner = runners(stack, 1, seconds)
    return {
        "a lone message from Go *": runner("go", Cell(1)),
        "Go, 64 in flight *": runner("go", Cell(64)),
        "Go, 64 KiB *": runner("go", Cell(16, 64 << 10)),
    }


def owners(stack: ExitStack, seconds: float) -> Loads:
    return {"Go, eight owners *": runners(stack, 8, seconds)("go", Cell(64, owners=8))}


def entries(stack: ExitStack, seconds: float) -> Loads:
    side = Side.start(stack, entry_cluster())
    server = Side.start(stack, entry_cluster(http_worker=True))
    return {
        "unary Router.Send from Go": side.runner(from_go, "deadline", 64, seconds),
        "Router.SendStream from Go *": side.runner(from_go, "stream", 64, seconds),
        "POST /v1/send": side.runner(from_go, "http", 64, seconds),
        "POST /v1/send-many *": side.runner(from_go, "many", 512, seconds),
        "POST /v1/send, Go HTTP worker *": server.runner(from_go, "http", 64, seconds),
    }


def gateway(stack: ExitStack, seconds: float) -> Loads:
    tool = str(program("gateway_go"))

    @contextmanager
    def two_members() -> Iterator[str]:
        with TemporaryDirectory(prefix="parti-bench-") as name, DevCluster(Path(name)) as cluster:
            flags = gateway_flags(["/docs/{key}"])
            cluster.up(1, worker=[tool, "serve"], sidecar_arguments=flags, tls=True)
            yield cluster.addresses(add_router(cluster)).gateway

    def measure(address: str, mode: str) -> Load:
        command = [tool, mode, address, "64", str(seconds)]
        return Load(int(subprocess.check_output(command, timeout=seconds + 60)) / seconds, nan, nan)

    side = Side.start(stack, two_members())
    return {
        "gateway requests, 64 in flight": side.runner(measure, "requests"),
        "gateway, short event streams *": side.runner(measure, "streams"),
    }


def store(stack: ExitStack, seconds: float) -> Loads:
    cluster = Side.start(stack, kv.store_cluster())
    leader = Side(cluster.handle.leader, cluster.pids)
    return {
        "a lone put": leader.runner(kv.measure, kv.put, 1, seconds),
        "puts, 512 in flight *": leader.runner(kv.measure, kv.put, 512, seconds),
        "a lone get": leader.runner(kv.measure, kv.get, 1, seconds),
        "gets, 64 in flight": leader.runner(kv.measure, kv.get, 64, seconds),
    }


def log(stack: ExitStack, seconds: float) -> Loads:
    leader = Side.start(stack, group.durable_group())
    return {"the log alone, 64 in flight *": leader.runner(group.measure, 64, 1, seconds)}


def entities(stack: ExitStack, seconds: float) -> Loads:
    return {"entity calls, 64 in flight *": _entity_calls(stack, seconds, ())}


def tells(stack: ExitStack, seconds: float) -> Loads:
    async def measure(cluster: DevCluster, entities: int) -> Load:
        async with parti.Client(cluster.addresses("m1").app) as client:
            count, began_s = max(1, round(seconds * 4_000 / entities)), time.monotonic()
            sender = client.entity(Tally, "sender", timeout=WAIT_S)
            last = client.entity(Tally, "done", timeout=WAIT_S)
            expected = (await last.read())[0] + entities
            await sender.tell_each(entities, count)
            async with asyncio.timeout(WAIT_S):
                while (await last.read())[0] < expected:  # noqa: ASYNC110 - in another process
                    await asyncio.sleep(0.005)
            return Load(entities * (count + 1) / (time.monotonic() - began_s), nan, nan)

    url = f"sqlite:///{stack.enter_context(TemporaryDirectory())}/entities.db"
    side = Side.start(stack, cluster_on(url, members=1))
    return {
        "tells to one entity *": side.runner(measure, 1),
        "tells to 100 entities *": side.runner(measure, 100),
    }


def host(stack: ExitStack, seconds: float) -> Loads:
    return {"entity calls through the host *": _entity_calls(stack, seconds, go_app(HERE / "go"))}


def _entity_calls(stack: ExitStack, seconds: float, hosted: Sequence[str]) -> Callable[[], Load]:
    async def measure(cluster: DevCluster) -> Load:
        async with parti.Client(cluster.addresses("m1").app) as client:

            def add(key: int):
                return client.entity(Counter, str(key), timeout=WAIT_S).add()

            return Load(await rate_of(add, 64, seconds), nan, nan)

    url = f"sqlite:///{stack.enter_context(TemporaryDirectory())}/entities.db"
    return Side.start(stack, cluster_on(url, members=1, hosted=hosted)).runner(measure)


PARTS = {
    part.__name__: part
    for part in (messages, tls, go, owners, entries, gateway, store, log, entities, tells, host)
}


def serve(part: str, seconds: float) -> None:
    """Start a part's cluster, and measure each load whose name arrives on standard input."""
    with ExitStack() as stack:
        loads = PARTS[part](stack, seconds)
        print(json.dumps([parti.__file__, *loads]), flush=True)
        for line in sys.stdin:
            load = loads[line.strip()]()
            print(json.dumps([load.per_second, load.cpu_us]), flush=True)


def ask(child: subprocess.Popen[bytes], line: bytes) -> list:
    """Send a line to a child that runs `serve`, and return its answer."""
    child.stdin.write(line)
    child.stdin.flush()
    return json.loads(child.stdout.readline())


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
            before, *others = (each[1:] for each in runs.values())
            ratios = (
                Ratio.of([(x[at], y[at]) for x, y in zip(other, before, strict=True)])
                for other in others
                for at in (0, 1)
            )
            print(f"| {name} | {' | '.join(map(str, ratios))} |", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m tests.bench.against", description=__doc__)
    add_build_arguments(parser)
    parser.add_argument("--control", action="store_true", help="show the noise: run BEFORE twice")
    parser.add_argument("--only", choices=PARTS, nargs="+", default=list(PARTS))
    parser.add_argument("--rounds", type=int, default=30)
    parser.add_argument("--seconds", type=float, default=0.25, help="duration of each run")
    parser.add_argument("--serve", choices=PARTS, help=argparse.SUPPRESS)
    given = parser.parse_args()
    if given.serve:
        serve(given.serve, given.seconds)
        return
    builds, titles = chosen_builds(given), "| Ratios to before | Rate | CPU |"
    with TemporaryDirectory(prefix="parti-bench-") as folder:
        if given.control:
            builds.append(Path(folder, "control"))
            shutil.copytree(builds[0], builds[-1], ignore=shutil.ignore_patterns(".mypyc"))
            titles += " Control's rate | Control's CPU |"
        print(titles)
        for part in given.only:
            compare(part, builds, given.rounds, given.seconds)
    print(f"Load average: {os.getloadavg()[0]:.1f}")


if __name__ == "__main__":
    main()
