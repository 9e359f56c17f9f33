"""The shedding rule in a simulated queue, beside a queue that refuses only expired messages."""

import bisect
import heapq
import itertools
import random
from collections import Counter

import pytest

from parti_common.overload import Backlog

MEAN_MS = 50
TIMES = {
    "constant": lambda _: MEAN_MS,
    "uniform": lambda rng: rng.uniform(0, 2 * MEAN_MS),
    "exponential": lambda rng: rng.expovariate(1 / MEAN_MS),
    "rarely long": lambda rng: MEAN_MS / 1.99 * (100 if rng.random() < 0.01 else 1),
}


def arrivals(load, times, timeouts_ms, slots=1, rounds=400, seed=1):
    """Return the arrival, deadline and handler time of each call."""
    rng = random.Random(seed)
    gaps = [rng.expovariate(load * slots / MEAN_MS) for _ in range(int(rounds * load * slots))]
    return [(t, t + rng.choice(timeouts_ms), TIMES[times](rng)) for t in itertools.accumulate(gaps)]


def serve(calls, slots=1, window=256, *, shed=True):
    """Count the outcomes. The queue sees only `window` messages, as a worker's credits allow."""
    backlog, counts, running = Backlog(), Counter(), []
    now = seen = 0
    for index, (arrival, deadline, took) in enumerate(calls):
        if len(running) == slots or index >= seen:
            now = max(now, arrival, running[0][0] if len(running) == slots else 0)
            while running and running[0][0] <= now:
                backlog.ended(*heapq.heappop(running)[1:])
            seen = min(index + window, bisect.bisect(calls, (now + 1e-6,)))
        behind = seen - index - 1 if shed else 0
        if backlog.refuses(deadline - now, behind, calls[seen - 1][1] - now, slots):
            counts["refused"] += 1
            continue
        heapq.heappush(running, (now + took, took, deadline - now - took))
        timely = now + took + 1 < deadline
        counts["answered" if timely else "unknown"] += 1
        counts["useful_ms"] += took * timely
    counts["useful"] = counts["useful_ms"] / slots / now
    return counts


@pytest.mark.parametrize(("slots", "window"), [(1, 256), (1, 32), (4, 1024)])
@pytest.mark.parametrize("timeouts_ms", [[1000], [700, 2000]], ids=str)
@pytest.mark.parametrize("times", ["constant", "uniform", "exponential"])
def test_an_overloaded_queue_keeps_answering(times, timeouts_ms, slots, window):
    for load in (2, 5, 10):
        calls = arrivals(load, times, timeouts_ms, slots)
        counts = serve(calls, slots, window)
        assert counts["useful"] >= 0.9, load
        assert counts["unknown"] <= 0.02 * len(calls), load


def test_without_the_rule_an_overloaded_queue_answers_almost_nothing():
    assert serve(arrivals(5, "constant", [1000]), shed=False)["useful"] < 0.1


@pytest.mark.parametrize("slots", [1, 8])
@pytest.mark.parametrize("timeouts_ms", [[2000], [6000], [500, 5000]], ids=str)
@pytest.mark.parametrize("times", TIMES)
def test_a_queue_that_keeps_up_fails_no_more_calls(times, timeouts_ms, slots):
    calls = arrivals(0.8, times, timeouts_ms, slots, rounds=10_000 // slots)
    assert serve(calls, slots)["answered"] >= serve(calls, slots, shed=False)["answered"]


def test_a_burst_that_fits_is_served_whole_although_it_begins_with_long_calls():
    calls = [(n / 100, 30_000 + n / 100, 4000 if n < 5 else 0.1) for n in range(60_000)]
    assert serve(calls)["answered"] == len(calls)


def test_shedding_spares_the_last_message_and_those_with_most_time_and_ends():
    backlog = Backlog()
    backlog.ended(100, 1)
    backlog.ended(100, -1)
    assert backlog.refuses(300, 50, 400)
    assert not backlog.refuses(1, 0, 1)
    assert not backlog.refuses(500, 50, 400)
    assert not any(backlog.refuses(float("inf"), 50, 400) for _ in range(500))
    assert not backlog.refuses(300, 50, 400)
