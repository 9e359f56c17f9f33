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
        if arrival == now:
            backlog.missed_ms = 0
        timeout, newest = deadline - arrival, calls[seen - 1][1] - now
        if backlog.refuses(deadline - now, timeout, behind / slots, newest):
            counts["refused"] += 1
            continue
        heapq.heappush(running, (now + took, took, deadline - now - took, timeout))
        timely = now + took + 1 < deadline
        counts["answered" if timely else "unknown"] += 1
        counts["useful_ms"] += took * timely
    counts["useful"] = counts["useful_ms"] / slots / now
    return counts


@pytest.mark.slow_cases
@pytest.mark.parametrize(("slots", "window"), [(1, 256), (1, 32), (4, 1024)])
@pytest.mark.parametrize("timeouts_ms", [[1000], [700, 2000]], ids=str)
@pytest.mark.parametrize("times", ["constant", "uniform", "exponential"])
def test_an_overloaded_queue_keeps_answering(times, timeouts_ms, slots, window):
    for load in (2, 5, 10):
        calls = arrivals(load, times, timeouts_ms, slots)
        counts = serve(calls, slots, window)
        assert counts["useful"] >= 0.9, load
        # A miss of the shorter timeout does not yet protect the calls with the longer one.
        assert counts["unknown"] <= (0.025 if len(timeouts_ms) > 1 else 0.02) * len(calls), load


def test_without_the_rule_an_overloaded_queue_answers_almost_nothing():
    assert serve(arrivals(5, "constant", [1000]), shed=False)["useful"] < 0.1


@pytest.mark.slow_cases
@pytest.mark.parametrize("slots", [1, 8])
@pytest.mark.parametrize("timeouts_ms", [[2000], [6000], [500, 5000]], ids=str)
@pytest.mark.parametrize("times", TIMES)
def test_a_queue_that_keeps_up_fails_hardly_more_calls(times, timeouts_ms, slots):
    calls = arrivals(0.8, times, timeouts_ms, slots, rounds=10_000 // slots)
    plain = serve(calls, slots, shed=False)["answered"]
    # Several long calls in a row look like an overload, until later calls show otherwise.
    assert serve(calls, slots)["answered"] >= (0.995 if times == "rarely long" else 1) * plain


@pytest.mark.slow
def test_a_burst_that_fits_is_served_whole_although_it_begins_with_long_calls():
    calls = [(n / 100, 30_000 + n / 100, 4000 if n < 5 else 0.1) for n in range(60_000)]
    assert serve(calls)["answered"] == len(calls)


def backlog_after(missed_ms, *times_ms):
    backlog = Backlog()
    for took_ms in times_ms:
        backlog.ended(took_ms, 1, 1_000)
    backlog.missed(missed_ms)
    return backlog


@pytest.mark.parametrize(
    ("missed_ms", "left_ms", "timeout_ms", "rounds", "newest_ms", "refused"),
    [
        (1_000, 400, 1_000, 50, 900, True),
        (1_000, 90, 1_000, 1, 900, True),  # it cannot finish
        (1_000, 100, 1_000, 1, 900, True),  # it would end at its deadline, which is too late
        (0, 0, 1_000, 0, 0, True),  # it has expired
        (0, 90, 1_000, 50, 900, False),  # no message has missed its deadline
        (200, 400, 1_000, 50, 900, False),  # only an impatient one has
        (700, 400, 1_000, 50, 900, False),  # it has over half of that timeout
        (1_000, 400, 450, 50, 900, False),  # it has hardly waited
        (1_000, 400, 1_000, 5, 900, False),  # the work fits
        (1_000, 400, 1_000, 50, 300, False),  # the newest has even less time
        (1_000, 90, 1_000, 0, 900, False),  # it displaces no other
        (1_000, float("inf"), 0, 50, 900, False),  # it has no deadline
    ],
)
def test_each_condition_of_the_rule(missed_ms, left_ms, timeout_ms, rounds, newest_ms, refused):
    backlog = backlog_after(missed_ms, 100, 100)
    assert backlog.refuses(left_ms, timeout_ms, rounds, newest_ms) is refused


@pytest.mark.parametrize(
    ("long_ms", "refused"), [([1_000] * 6, True), ([1_000] * 5, False), ([1_001] * 9, False)]
)
def test_stalls_and_a_few_long_calls_do_not_count_as_work(long_ms, refused):
    assert backlog_after(1_000, 100, *long_ms).refuses(400, 1_000, 5, 900) is refused


def test_a_stall_of_many_handlers_fails_no_more_calls_than_in_a_plain_queue():
    calls = arrivals(0.5, "exponential", [1_000], slots=32, rounds=200)
    calls[600:632] = [(arrival, deadline, 1_500) for arrival, deadline, _ in calls[600:632]]
    plain = serve(calls, 32, 4_096, shed=False)["answered"]
    assert serve(calls, 32, 4_096)["answered"] >= plain
