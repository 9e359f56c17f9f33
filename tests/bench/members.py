"""Many real members, each with a Python worker: `python -m tests.bench.members roll|idle`.

`roll` restarts every member in turn under load, and fails if a message fails. `idle` measures the
CPU time of idle members beside those of the last release, whose modules are plain.
"""

import argparse
import asyncio
import sys
import tempfile
import time
from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from contextlib import AsyncExitStack, contextmanager
from dataclasses import dataclass, field
from itertools import count
from pathlib import Path
from statistics import mean

import uvloop

import parti
from parti_cli.dev.cluster import DevCluster
from tests.bench.usage import cpu_s
from tests.released.programs import LAST_RELEASE, LAST_VERSION, TODAY, Programs, released
from tests.support.clusters import wait_settled

PARTITIONS = 1_024
ENTRIES = 4  # the members at which the load enters
CALLERS = 16  # for each of them
PAUSE_S = 0.05  # between a caller's messages
START_S_PER_MEMBER = 15
SETTLE_S = 5


@dataclass
class Tally:
    """The outcomes of all messages."""

    latencies_s: list[float] = field(default_factory=list)
    failures: Counter[str] = field(default_factory=Counter)


@contextmanager
def cluster_of(members: int, programs: Programs = TODAY) -> Iterator[DevCluster]:
    """Start a cluster, and wait until every worker has attached and every partition is owned."""
    timeout_s = 60 + START_S_PER_MEMBER * members
    worker = programs.with_sdk("tests.bench.echo_worker")
    with (
        tempfile.TemporaryDirectory(prefix="parti-bench-") as scratch,
        DevCluster(Path(scratch), sidecar_command=programs.sidecar) as cluster,
    ):
        cluster.up(members, partitions=PARTITIONS, worker=worker, timeout_s=timeout_s)
        assert not cluster.workers_ended(timeout_s=timeout_s), "a worker has exited"
        wait_settled(cluster, timeout_s=timeout_s)
        yield cluster


async def _call(client: parti.Client, caller: int, tally: Tally, over: asyncio.Event) -> None:
    """Send messages that are not idempotent, so that no lost answer is hidden by a retry."""
    for number in count():
        if over.is_set():
            return
        key, begun = b"%d-%d" % (caller, number), time.perf_counter()
        try:
            reply = await client.send(key=key, payload=key)
        except parti.PartiError as error:
            tally.failures[f"{type(error).__name__}: {error}"] += 1
        else:
            assert reply.payload == key, (reply, key)
            tally.latencies_s.append(time.perf_counter() - begun)
        await asyncio.sleep(PAUSE_S)


async def _restart_under_load(
    cluster: DevCluster, names: Sequence[str], entries: Sequence[str], tally: Tally
) -> None:
    over = asyncio.Event()
    async with AsyncExitStack() as stack:
        addresses = [cluster.addresses(name).app for name in entries]
        clients = [await stack.enter_async_context(parti.Client(each)) for each in addresses]
        async with asyncio.TaskGroup() as callers:
            for caller, client in enumerate(clients * CALLERS):
                callers.create_task(_call(client, caller, tally, over))
            for name in names:
                await asyncio.to_thread(cluster.restart, name)
                ended = await asyncio.to_thread(cluster.workers_ended, [name], timeout_s=60)
                assert not ended, f"the worker of {name} has exited"
                print(f"{name} restarted; {tally.failures.total()} failed", file=sys.stderr)
            over.set()


def roll(members: int) -> int:
    """Restart each half of the members while the load enters at the other; return the status."""
    tally = Tally()
    with cluster_of(members) as cluster:
        names = cluster.running()
        first, second = names[: members // 2], names[members // 2 :]
        begun = time.monotonic()
        for restarted, others in ((second, first), (first, second)):
            uvloop.run(_restart_under_load(cluster, restarted, others[:ENTRIES], tally))
        took_s = time.monotonic() - begun
    answered = sorted(tally.latencies_s) or [0.0]
    p50, p99 = (answered[len(answered) * share // 100] * 1000 for share in (50, 99))
    print(f"{members} members restarted in {took_s:.0f} s")
    print(f"{len(tally.latencies_s)} messages answered, {tally.failures.total()} failed")
    print(f"latency: p50 {p50:.1f} ms, p99 {p99:.0f} ms, longest {answered[-1] * 1000:.0f} ms")
    for failure, times in tally.failures.most_common(10):
        print(f"{times} x {failure}")
    return 1 if tally.failures or not tally.latencies_s else 0


def _processes(cluster: DevCluster) -> Iterator[tuple[str, int]]:
    """Yield the role and the id of each process."""
    for member in cluster.members():
        assert member.sidecar is not None
        assert member.worker is not None
        yield f"sidecar, {cluster.status(member.name).raft_role}", member.sidecar.pid
        yield "worker", member.worker.pid


def idle(members: int, seconds: float) -> int:
    """Print the CPU time of each kind of process. Both versions idle at the same time."""
    old = released(LAST_RELEASE)
    with cluster_of(members) as ours, cluster_of(members, old) as theirs:
        time.sleep(SETTLE_S)
        sides = [list(_processes(cluster)) for cluster in (ours, theirs)]
        before = {pid: cpu_s([pid]) for side in sides for _, pid in side}
        time.sleep(seconds)
        used = {pid: (cpu_s([pid]) - then) * 1000 / seconds for pid, then in before.items()}
    rows: list[dict[str, list[float]]] = [defaultdict(list), defaultdict(list)]
    for by_role, side in zip(rows, sides, strict=True):
        for role, pid in side:
            by_role[role].append(used[pid])
        by_role["mean member"].append(sum(used[pid] for _, pid in side) / members)
    print(f"{'CPU ms/s':20}{'today':>8}{LAST_VERSION:>8}{'ratio':>8}")
    for role in sorted(rows[0].keys() & rows[1].keys()):
        new, former = (mean(by_role[role]) for by_role in rows)
        print(f"{role:20}{new:8.2f}{former:8.2f}{new / former:8.2f}")
    return 0


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.bench.members", description=__doc__)
    parser.add_argument("what", choices=("roll", "idle"))
    parser.add_argument("--members", type=int, default=40)
    parser.add_argument("--seconds", type=float, default=20, help="how long `idle` measures")
    arguments = parser.parse_args()
    if arguments.members < 3 or not arguments.seconds > 0:
        parser.error("--members must be at least 3, and --seconds above 0")
    if arguments.what == "roll":
        return roll(arguments.members)
    return idle(arguments.members, arguments.seconds)


if __name__ == "__main__":
    sys.exit(main())
