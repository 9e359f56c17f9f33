"""The clusters and their loads, and the counting of one round trip.

Ticks are slow, and the remaining idle work is measured and subtracted. Of several windows, the one
with the median count is used, which leaves out garbage collections.

Valgrind slows a process about a hundredfold, so an entity worker would end its time slices and
batches early, and would rescan its database after every few calls. In both versions, that worker's
lease clock, its periodic work and its switching between threads are therefore slowed too.
For the same reason, the voters' commit notices wait longer for the next put.
"""

import os
import socket
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Callable
from contextlib import ExitStack
from functools import partial
from http import HTTPStatus
from http.client import HTTPResponse
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import NamedTuple

from parti_cli.dev.cluster import DevCluster
from parti_common.net.addresses import split_address
from tests.bench.instructions.application import PARTITIONS, Application
from tests.bench.instructions.callgrind import WAIT_S, Callgrind, Costs, costs_in, total_in
from tests.support.clusters import wait_settled
from tests.support.layout import ROOT
from tests.support.postgres import Postgres, running_postgres

WINDOWS = 3
IDLE_S = 2.0
HOUR_MS = "3600000"
QUIET = (
    *("--tick-ms", "1000", "--heartbeat-ms", "2000", "--election-ms", "60000"),
    *("--lease-ttl-ms", "600000", "--worker-silence-ms", HOUR_MS, "--parked-age-ms-max", HOUR_MS),
    *("--level-after-ms", "0"),
)
# The voters do their periodic work at a fifth of the default pace.
VOTERS_SECOND_S = 5.0
VOTERS_PACE = (
    *("--tick-ms", "250", "--heartbeat-ms", "500", "--election-ms", "20000"),
    *("--lease-ttl-ms", "10000", "--level-after-ms", "0"),
)
SLOW_TIMERS = """
from parti_shard.leader import voters
from parti_sidecar.driver import engine
from parti_sidecar.metrics import loop_lag
from parti_sidecar.storage import writer
engine.NOTICE_WAIT_MS *= 100
loop_lag.LOOP_PROBE_EVERY_MS *= 5
writer.IDLE_PERIOD_MS *= 5
voters.CHECK_EVERY_MS *= 5
voters.LIVE_FOR_MS *= 5
"""
# Ids are random, and one above 2**62 costs compiled code a little more. So each gets a fixed one.
FIXED_IDS = """
import runpy, sys, parti_sidecar.process.open_data_dir as disk
disk._new_member_id = lambda: (3 << 61) + int(sys.argv[sys.argv.index("--name") + 1][1:])
runpy.run_module("parti_sidecar.main", run_name="__main__")
"""
# Unlike a function, the iterators add hardly any instructions to a reading of the clock.
SLOW_CLOCK = """
import itertools, operator, runpy, sys, parti_common.clocks as clocks
readings = iter(clocks.lease_clock_ns, None)
clocks.lease_clock_ns = map(operator.floordiv, readings, itertools.repeat(1000)).__next__
sys.setswitchinterval(sys.getswitchinterval() * 100)
from parti.entities import _limits as limits
for name in vars(limits).keys() & {"TIDY_EVERY_S", "AWAITING_EVERY_S"}:
    vars(limits)[name] *= 1000
if sys.argv[-1].startswith("postgresql"):
    from parti.entities.stores import _postgres_pool as pool
    pool.CONNECTIONS_MAX = 1  # under valgrind, spare connections would be opened by chance
runpy.run_module(sys.argv.pop(1), run_name="__main__", alter_sys=True)
"""
SHOP = "tests.bench.instructions.shop"
IN_FLIGHT = 64
ENTITY_POST = (  # with the headers of Go's client
    b"POST /v1/entities/Counter/add?key=posted HTTP/1.1\r\nHost: localhost\r\n"
    b"User-Agent: Go-http-client/1.1\r\nContent-Length: 0\r\nAccept-Encoding: gzip\r\n\r\n"
)
UNTIL_NOTHING_IS_DUE = """DO $$ BEGIN
WHILE EXISTS (SELECT FROM parti_due) LOOP PERFORM pg_sleep(0.02); END LOOP; END $$"""


class Load(NamedTuple):
    """`run` makes the given number of round trips. Its windows have `weight` times fewer."""

    run: Callable[[int], None]
    weight: int = 1
    idle_s: float = 0.0  # if set, the result is the idle work of this many seconds
    calls: int = 1  # in each round trip; the result is the cost of one


class Choices(NamedTuple):
    """What the command line says about a count."""

    trips: int  # single round trips in each window
    partitions: int  # of the parts on PostgreSQL
    loads: list[str]  # only the loads whose names contain one of these strings


Started = tuple[dict[str, int], dict[str, Load]]  # the counted processes by role, and the loads


class Launcher:
    """Starts the programs of one build, and ends them with `stack`."""

    def __init__(self, stack: ExitStack, build: Path, choices: Choices) -> None:
        self.stack, self.choices = stack, choices
        self.folder = Path(stack.enter_context(TemporaryDirectory(prefix="parti-bench-")))
        self.callgrind = Callgrind(self.folder)
        environment = ["env", "PYTHONHASHSEED=0", f"PYTHONPATH={build}{os.pathsep}{ROOT}"]
        self.python = [*environment, sys.executable, "-P"]
        self.counted = [*environment, *self.callgrind.command, sys.executable, "-P"]

    def cluster(self, python: list[str], partitions: int = PARTITIONS, **options) -> DevCluster:
        """Start one member."""
        cluster = DevCluster(self.folder / "cluster", sidecar_command=[*python, "-c", FIXED_IDS])
        self.stack.enter_context(cluster)
        cluster.up(1, partitions=partitions, sidecar_arguments=QUIET, timeout_s=WAIT_S, **options)
        return cluster

    def sender(
        self, python: list[str], kind: str, cluster: DevCluster
    ) -> tuple[int, Callable[..., None]]:
        """Start `sender.py`; return its process id, and the function that makes it send."""
        command = [
            *python,
            "-m",
            "tests.bench.instructions.sender",
            kind,
            cluster.addresses("m1").app,
        ]
        child = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0)
        self.stack.callback(self.stack.enter_context(child).kill)

        def run(*words: object) -> None:
            child.stdin.write(f"{' '.join(map(str, words))}\n".encode())
            assert child.stdout.readline(), "the sender has failed"  # its calls have deadlines

        return child.pid, run


def _two_sidecars(launcher: Launcher, *, tls: bool) -> tuple[dict[str, int], Application]:
    cluster = launcher.cluster(launcher.counted, tls=tls)
    origin = cluster.member(cluster.add(sidecar_arguments=["--role", "router"], timeout_s=WAIT_S))
    owner = cluster.member("m1")
    application = Application(launcher.stack, origin.addresses, owner.addresses)
    application.frames(128, 8)  # all partitions get lanes, and ids are no longer small
    return {"origin": origin.sidecar.pid, "owner": owner.sidecar.pid}, application


def sidecars(launcher: Launcher) -> Started:
    pids, application = _two_sidecars(launcher, tls=False)
    return pids, {
        "a lone message": Load(application.frames),
        "a frame of eight": Load(partial(application.frames, count=8), 2),
        "unary Router.Send": Load(application.unary_calls),
        "POST /v1/send": Load(application.posts),
    }


def tls(launcher: Launcher) -> Started:
    pids, application = _two_sidecars(launcher, tls=True)
    return pids, {"a lone message with TLS": Load(application.frames)}


def python(launcher: Launcher) -> Started:
    worker = [*launcher.counted, "-m", "tests.bench.echo_worker"]
    cluster = launcher.cluster(launcher.python, worker=worker)
    pid, run = launcher.sender(launcher.counted, "messages", cluster)
    wait_settled(cluster, timeout_s=WAIT_S)
    run(512)
    pids = {"sender": pid, "worker": cluster.member("m1").worker.pid}
    return pids, {"a lone message in Python": Load(run)}


def entities(launcher: Launcher) -> Started:
    url = f"sqlite:///{launcher.folder}/entities.db"
    worker = [*launcher.counted, "-c", SLOW_CLOCK, "tests.bench.entities.workers", "entities", url]
    cluster = launcher.cluster(launcher.counted, worker=worker)
    _, run = launcher.sender(launcher.python, "entity_calls", cluster)
    wait_settled(cluster, timeout_s=WAIT_S)
    run(32)  # SQLite has prepared its statements
    member = cluster.member("m1")
    pids = {"sidecar": member.sidecar.pid, "worker": member.worker.pid}
    return pids, {
        "64 entity calls at once": Load(run, 32),
        "a single entity call over HTTP": Load(partial(_post_calls, member.addresses.http), 8),
    }


def _post_calls(address: str, trips: int) -> None:
    with socket.create_connection(split_address(address), WAIT_S) as link:
        for _ in range(trips):
            link.sendall(ENTITY_POST)
            with HTTPResponse(link) as response:
                response.begin()
                assert (response.status, response.read().strip().isdigit()) == (HTTPStatus.OK, True)


def _shop(launcher: Launcher, *, slowed: bool = True) -> tuple[DevCluster, Postgres]:
    """Start a member whose counted worker runs `shop.py` on PostgreSQL."""
    server = launcher.stack.enter_context(running_postgres())
    worker = [*launcher.counted, *(("-c", SLOW_CLOCK) if slowed else ("-m",)), SHOP, server.url]
    cluster = launcher.cluster(launcher.python, launcher.choices.partitions, worker=worker)
    wait_settled(cluster, timeout_s=WAIT_S)
    return cluster, server


def states(launcher: Launcher) -> Started:
    cluster, _ = _shop(launcher)
    pid, run = launcher.sender(launcher.counted, "shop_calls", cluster)

    def load(kind: str, method: str, weight: int) -> Load:
        run(12, kind, method, 1)  # the interpreter specialises a function after eight calls
        return Load(lambda trips: run(trips, kind, method, IN_FLIGHT), weight, calls=IN_FLIGHT)

    loads = {}
    for kind, title, weight in (
        ("Counter", "a counter", 64),
        ("Cart", "20 dataclasses", 128),
        ("ModelCart", "20 pydantic models", 256),
    ):
        run(1, kind, "fill", IN_FLIGHT)
        loads[f"a turn on {title}"] = load(kind, "change", weight)
        loads[f"a read of {title}"] = load(kind, "read", weight)
    return {"caller": pid, "worker": cluster.member("m1").worker.pid}, loads


def tells(launcher: Launcher) -> Started:
    cluster, server = _shop(launcher)
    _, run = launcher.sender(launcher.python, "shop_calls", cluster)

    def one_by_one(method: str, trips: int) -> None:
        for _ in range(trips):
            run(1, "Counter", method, 1)
            server.sql(UNTIL_NOTHING_IS_DUE)

    for method in ("change_and_tell", "change_and_remind"):
        one_by_one(method, 12)  # the statements are prepared, and the code is specialised
    return {"worker": cluster.member("m1").worker.pid}, {
        "a single turn": Load(lambda trips: run(trips, "Counter", "change", 1), 16),
        "a single turn and its tell": Load(partial(one_by_one, "change_and_tell"), 32),
        "a single turn and its reminder": Load(partial(one_by_one, "change_and_remind"), 32),
    }


def idle(launcher: Launcher) -> Started:
    cluster, _ = _shop(launcher, slowed=False)
    pids = {"worker": cluster.member("m1").worker.pid}
    return pids, {"an entity worker's idle second": Load(time.sleep, 25, 1.0)}


def voters(launcher: Launcher) -> Started:
    command = [*launcher.counted, "-c", SLOW_TIMERS + FIXED_IDS]
    cluster = DevCluster(launcher.folder / "cluster", sidecar_command=command)
    launcher.stack.enter_context(cluster)
    cluster.up(3, partitions=PARTITIONS, sidecar_arguments=VOTERS_PACE, timeout_s=3 * WAIT_S)
    (_, put), (_, get) = (launcher.sender(launcher.python, x, cluster) for x in ("puts", "gets"))
    put(256)  # indexes are no longer small
    roles = {"leader": "m1", "follower": "m2", "other follower": "m3"}
    found = [cluster.status(name).raft_role for name in roles.values()]
    assert found == ["leader", "follower", "follower"], found
    return {role: cluster.member(name).sidecar.pid for role, name in roles.items()}, {
        "a single put": Load(put, 4),
        "a single get": Load(get, 2),
        "an idle second": Load(time.sleep, 32, VOTERS_SECOND_S),
    }


PARTS = {
    part.__name__: part for part in (sidecars, tls, python, entities, states, tells, idle, voters)
}
Window = tuple[str, float]  # a dump, and the seconds that it covers


def count(part: str, build: Path, choices: Choices) -> dict[str, dict[str, Costs]]:
    """Return the costs of one round trip, by load and by role."""
    with ExitStack() as stack:
        launcher = Launcher(stack, build, choices)
        pids, loads = PARTS[part](launcher)
        loads = {name: x for name, x in loads.items() if any(y in name for y in choices.loads)}
        taken_s = dict.fromkeys(pids, 0.0)

        def window(work: Callable[[float], None], amount: float) -> dict[str, Window]:
            work(amount)
            taken = {}
            for role, pid in pids.items():
                since_s, taken_s[role] = taken_s[role], time.monotonic()
                taken[role] = launcher.callgrind.take(pid), taken_s[role] - since_s
            return taken

        for pid in pids.values():
            launcher.callgrind.begin(pid)
        busy, trips = {}, {name: choices.trips // x.weight or 1 for name, x in loads.items()}
        for name, load in loads.items():
            window(load.run, trips[name] // 4 or 1)  # the interpreter specialises its code
            busy[name] = [window(load.run, trips[name]) for _ in range(WINDOWS)]
        rests = [window(time.sleep, IDLE_S) for _ in range(2)]
    rates = {role: _lowest_rates([x[role] for x in rests]) for role in pids}

    def costs(name: str, role: str) -> Costs:
        windows, idle_s = [x[role] for x in busy[name]], loads[name].idle_s
        calls = trips[name] * loads[name].calls
        return _during(windows, idle_s) if idle_s else _per_trip(windows, rates[role], calls)

    return {name: {role: costs(name, role) for role in pids} for name in loads}


def _during(windows: list[Window], duration_s: float) -> Costs:
    share = duration_s / sum(seconds for _, seconds in windows)
    costs = sum((costs_in(dump) for dump, _ in windows), Counter())
    return Counter({key: cost * share for key, cost in costs.items()})


def _lowest_rates(windows: list[Window]) -> Costs:
    dump, seconds = min(windows, key=lambda each: total_in(each[0]) / each[1])
    return Counter({key: cost / seconds for key, cost in costs_in(dump).items()})


def _per_trip(windows: list[Window], idle_rates: Costs, trips: int) -> Costs:
    ordered = sorted(windows, key=lambda each: total_in(each[0]) - idle_rates.total() * each[1])
    dump, seconds = ordered[len(ordered) // 2]
    costs = costs_in(dump).items()
    return +Counter({key: (cost - idle_rates[key] * seconds) / trips for key, cost in costs})
