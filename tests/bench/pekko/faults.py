"""One run of a fault: steady calls at every member, the fault, the recovery, and its removal."""

import signal
import time

from tests.bench.pekko.plan import CALLS_PER_S, PARTITIONS, probed_keys
from tests.bench.pekko.records import PROMPT_S, SETTLED_S, History, is_steady, keys_by_member
from tests.process.networks.namespaces import HOSTS
from tests.process.networks.traffic import dialling

POLL_S = 0.5
DEADLINE_S = 120.0  # for the start, and for a recovery
RETURN_S = 60.0  # for the faulty member to serve again or exit, once the fault is removed
STEADY_S = 8.0  # of steady service before a fault, and before its removal
LOSS_S = 60.0  # fixed, because steady service under random loss may be chance


def holds_within(limit_s, condition, is_possible=lambda: True):
    deadline = time.monotonic() + limit_s
    while not (holds := condition()) and is_possible() and time.monotonic() < deadline:
        time.sleep(POLL_S)
    return holds


def has_been_steady(cluster, members, since_s, for_s):
    now_s = time.monotonic()
    is_long_enough = now_s - PROMPT_S - for_s >= since_s
    return is_long_enough and is_steady(cluster.read().calls(), members, now_s, for_s)


def start_calls(cluster):
    for application in cluster.applications.values():
        application.ask("probe", 10**9 // CALLS_PER_S, *probed_keys())


def until_even(cluster):
    """Wait until service is steady, and each member runs a third of the keys."""
    since_s, shares = time.monotonic(), dict.fromkeys(HOSTS, PARTITIONS // len(HOSTS))

    def is_even():
        return keys_by_member(cluster.read().executions()) == shares

    is_ready = holds_within(
        DEADLINE_S, lambda: has_been_steady(cluster, HOSTS, since_s, STEADY_S) and is_even()
    )
    assert is_ready, f"no steady, even service: {keys_by_member(cluster.read().executions())}"


def _dropped_packets(action, cluster, faulty, follower):
    """Return the nftables matches of a fault of the network, or none for a fault of a process."""
    return {
        "undiallable": dialling(cluster, HOSTS, [faulty]),
        "loss": [
            f'{side} "{faulty}" numgen random mod 100 < 20' for side in ("iifname", "oifname")
        ],
        "cut": [
            f'iifname "{a}" oifname "{b}"' for a, b in ((faulty, follower), (follower, faulty))
        ],
    }.get(action, [])


def _signal(processes, number):
    for process in processes:
        process.send_signal(number)


def measure(network, cluster, fault) -> History:
    """Inject the fault into a cluster that serves steadily, and return its members' records."""
    leader = cluster.leader()
    followers = [host for host in HOSTS if host != leader]
    faulty = leader if fault.hits_leader else followers[1]
    processes, others = cluster.processes[faulty], [host for host in HOSTS if host != faulty]
    matches = _dropped_packets(fault.action, cluster, faulty, followers[0])

    zero_ns = time.monotonic_ns()
    if matches:
        network.drop(*matches)
    elif fault.action == "stop":
        processes[0].terminate()
        processes[0].wait(DEADLINE_S)
    else:
        _signal(processes, {"kill": signal.SIGKILL, "freeze": signal.SIGSTOP}[fault.action])
    since_s = time.monotonic()

    def until(limit_s, condition):
        """Return whether the condition came to hold. Give up once the other members have exited."""
        return holds_within(limit_s, condition, lambda: set(others) & set(cluster.running()))

    if fault.action == "loss":
        time.sleep(LOSS_S)
        has_recovered = True
    else:
        has_recovered = until(
            DEADLINE_S, lambda: has_been_steady(cluster, others, since_s, STEADY_S)
        )

    if fault.action not in ("stop", "kill"):
        assert not matches or network.dropped(), "the rules have dropped no packet"
        network.drop()
        _signal(processes, signal.SIGCONT)
        since_s = time.monotonic()
        until(
            RETURN_S,
            lambda: has_been_steady(cluster, {*others, *cluster.running()}, since_s, SETTLED_S),
        )

    ended_s, running = time.monotonic(), cluster.running()
    records = cluster.read()
    has_recovered = has_recovered and is_steady(records.calls(), others, ended_s, SETTLED_S)
    calls, executions = records.calls(zero_ns), records.executions(zero_ns)
    return History(faulty, calls, executions, running, ended_s - zero_ns / 1e9, has_recovered)
