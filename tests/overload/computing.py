"""The cases of overload with work that takes CPU, for the simulation and the benchmark."""

from tests.overload.workloads import Job

WORK_MS, LOADS = (1, 20, 100), (0.5, 1.3, 3)
TIMEOUT_S = 1
SHARE_MIN = 0.7
KEYS = [f"k{number}" for number in range(1_000)]
# An overload begins with the highest load, so that its backlog exceeds the timeout early.
SURGE_S, SETTLED_S, END_S = 0.5, 2, 5


def offered(work_s, load, capacity_per_s, end_s=END_S, *, stretch=1):
    """Return evenly spaced calls for many keys, at this multiple of the capacity.

    `stretch` multiplies the timeout and the length of each phase.
    """
    calls, at_s = [], 0.0
    while at_s < stretch * (end_s if load > 1 else SETTLED_S):
        calls.append(Job(KEYS[len(calls) % len(KEYS)], at_s, stretch * TIMEOUT_S, work_s))
        is_surge = load > 1 and at_s < stretch * SURGE_S
        at_s += 1 / capacity_per_s / (max(LOADS) if is_surge else load)
    return calls


def answered_share(calls, load, capacity_per_s, end_s=END_S, *, stretch=1):
    """Return the timely answers as a share of the capacity, or below it, of all calls."""
    if load < 1:
        return sum(call.timely for call in calls) / len(calls)
    count = sum(call.timely and SETTLED_S <= call.ended_s / stretch < end_s for call in calls)
    return count / stretch / (end_s - SETTLED_S) / capacity_per_s
