"""The rates and the memory of clusters that alternate, and the pause after one fault."""

import signal
import time
from contextlib import suppress
from functools import partial
from pathlib import Path

from tests.bench.pekko.faults import DEADLINE_S, has_been_steady, holds_within
from tests.bench.pekko.plan import CALLS_PER_S, probed_keys
from tests.bench.pekko.records import History, longest_pause_s
from tests.bench.ray.clusters import CALLER, send_signal
from tests.bench.rounds import Run, alternate
from tests.bench.stats import Load, Spread
from tests.bench.usage import cpu_with_ended_s
from tests.process.networks.namespaces import HOSTS

LOADS = [  # the title, the payload and the calls in flight
    ("5 ms of work", "work", 64),
    ("no work", "small", 64),
    ("no work", "small", 1),
    ("1 MB", "large", 1),
]
FAULTS = {"kill": signal.SIGKILL, "freeze": signal.SIGSTOP}
STEADY_S = 2.0  # of steady service before and after a fault


def _own_mb(pids):
    """Return anonymous and shared memory. Resident sizes would count Ray's libraries many times."""
    rows = []
    for pid in pids:
        with suppress(FileNotFoundError, ProcessLookupError):  # it has ended
            rows += map(str.split, Path(f"/proc/{pid}/smaps_rollup").read_text().splitlines())
    return sum(int(row[1]) for row in rows if row[0] in ("Pss_Anon:", "Pss_Shmem:")) * 1024 / 1e6


def _load(cluster, payload, in_flight, seconds):
    pids = cluster.all_pids()
    used_s, begun_s = cpu_with_ended_s(pids), time.monotonic()
    reply = cluster.caller.ask("load", payload, in_flight, seconds, takes_s=seconds)
    cores = (cpu_with_ended_s(pids) - used_s) / (time.monotonic() - begun_s)
    per_second, p50_ms, p99_ms = map(float, reply.split())
    return Load(per_second, p50_ms, p99_ms, cores / per_second * 1e6)


def rates(clusters, plan, report):
    """Compare the first of the clusters with the others."""
    for system, cluster in clusters.items():
        _load(cluster, "small", 64, 2 * plan.seconds)  # warms up
        # Large payloads come later, because they fill Ray's object store.
        first, *others = (_own_mb(cluster.pids(host)) for host in HOSTS)
        report.figure(f"{system}: MB of the leader or head", Spread.of([first]))
        report.figure(f"{system}: MB of another node", Spread.of(others))
    for title, payload, in_flight in LOADS:
        ours, *peers = (
            Run(f"{name}, {title}", partial(_load, each, payload, in_flight, plan.seconds), name)
            for name, each in clusters.items()
        )
        alternate(plan, report, in_flight, [ours._replace(title=title)], peers)
    for system, cluster in clusters.items():
        assert cluster.is_even(), f"{system} has lost a node under load"


def pause_s(cluster, fault):
    """Signal all processes of a node under steady calls, and return the longest pause of a key."""

    def becomes_steady():
        is_steady = partial(has_been_steady, cluster, [CALLER], time.monotonic(), STEADY_S)
        return holds_within(DEADLINE_S, is_steady)

    *others, faulty = HOSTS
    cluster.caller.ask("probe", 10**9 // CALLS_PER_S, *probed_keys())
    assert becomes_steady(), "no steady service before the fault"
    assert cluster.is_even(), "a node was lost before the fault"
    pids, zero_ns = cluster.pids(faulty), time.monotonic_ns()
    send_signal(pids, FAULTS[fault])
    has_recovered = becomes_steady()
    assert cluster.caller.process.poll() is None, "the caller has exited"
    ended_s, calls = time.monotonic() - zero_ns / 1e9, cluster.read().calls(zero_ns)
    return longest_pause_s(History(faulty, calls, [], others, ended_s, has_recovered))
