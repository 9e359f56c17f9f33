"""The figures of a fault follow from the members' records."""

import math

import pytest

from tests.bench.pekko.records import (
    Call,
    Execution,
    Figures,
    Records,
    answers_by_second,
    by_former_owners,
    is_steady,
    keys_by_member,
)
from tests.bench.pekko.samples import LATENCY_S, calls, history

HEALTHY = calls("m2")
HELD = [Call("m1", "a", at, 3 if 0 <= at < 3 else at + LATENCY_S) for at in range(-5, 30)]
# The calls, and the pause and the number of failed calls that they must give.
CASES = {
    "no fault": ([calls("m1")], LATENCY_S, 0),
    "lost calls": ([calls("m1", failing=(0, 9))], 9 + LATENCY_S, 9),
    "calls that wait and succeed": ([HELD], 3, 0),
    "another key answers meanwhile": ([calls("m1", "b"), calls("m1", failing=(0, 4))], 4.125, 4),
    "two pauses": ([calls("m1", failing=(0, 2)), calls("m1", "b", failing=(9, 14))], 5.125, 7),
    "the faulty member's calls": ([calls("m1"), calls("m3", failing=(0, 30))], LATENCY_S, 0),
    "failures before the fault": ([calls("m1", failing=(-5, -2))], LATENCY_S, 0),
    "a call in flight at the fault": ([calls("m1"), [Call("m1", "a", -0.5)]], 0.625, 1),
    "a call in flight at the end": ([calls("m1"), [Call("m1", "a", 29.5)]], LATENCY_S, 0),
    "a later call overtakes": ([calls("m1"), [Call("m1", "a", 0.5, 5)]], 0.625, 0),
    "an earlier call's late answer": (
        [calls("m1", failing=(0, 6)), [Call("m1", "a", -0.5, 2)]],
        6 + LATENCY_S,
        6,
    ),
    "a key that never answers again": ([calls("m1", failing=(20, 30))], math.inf, 10),
}


@pytest.mark.parametrize(("groups", "pause_s", "failed"), CASES.values(), ids=CASES)
def test_the_pause_and_the_failed_calls(groups, pause_s, failed):
    figures = Figures.of(history(HEALTHY, *groups))
    assert (figures.pause_s, figures.failed) == (pause_s, failed)


def test_a_member_that_shuts_down_waits_until_its_last_call():
    cut = history(calls("m1"), calls("m2", failing=(0, 30), until_s=12), running=["m1"])
    assert Figures.of(cut) == (11, 12, 0, 1)


def test_a_run_without_a_recovery_has_no_finite_pause():
    ended = history(calls("m1", failing=(0, 30), until_s=12), running=[], has_recovered=False)
    assert Figures.of(ended) == (math.inf, 12, 0, 0)


@pytest.mark.parametrize(
    ("third", "running", "left"),
    [
        (calls("m3", failing=(0, 20)), ["m1", "m2", "m3"], 3),
        (calls("m3", failing=(0, 30)), ["m1", "m2", "m3"], 2),
        (calls("m3", until_s=0), ["m1", "m2", "m3"], 2),
        (calls("m3"), ["m1", "m2"], 2),
    ],
    ids=["serves again", "runs but fails", "runs but is silent", "has just exited"],
)
def test_a_member_is_left_if_it_runs_and_its_calls_succeed(third, running, left):
    assert Figures.of(history(calls("m1"), HEALTHY, third, running=running)).members_left == left


@pytest.mark.parametrize(
    ("call", "steady"),
    [
        (Call("m2", "b", 25), False),
        (Call("m2", "b", 25, 26.5), False),
        (Call("m2", "b", 23), True),
        (Call("m2", "b", 29.5), True),
        (Call("m3", "b", 25), True),
    ],
)
def test_service_is_steady_without_a_recent_failed_or_slow_call(call, steady):
    assert is_steady([*HEALTHY, call], ["m1", "m2"], now_s=30, for_s=5) == steady


def runs(text):
    """Return executions in reverse order of time, from words of a key, a member and an owner."""
    return [Execution(word[1], word[0], at, word[2]) for at, word in enumerate(text.split())][::-1]


@pytest.mark.parametrize(
    ("text", "count"),
    [
        ("ax1 ax1 ay2 ay2", 0),
        ("ax1 ay2 ax3 ax3", 0),  # the key returns to a member
        ("ax1 by2 ax1 by2", 0),  # each key has its own owners
        ("ax1 ay2 ax1 ax1 ay2 ax1", 3),
        ("ax1 ay2 az3 ay2 ax1", 2),
        ("ax1 ax2 ax1", 1),
        ("ax1 ay1 ax1", 1),  # two members under one epoch
    ],
)
def test_work_counts_as_a_former_owners_once_a_later_owner_has_begun(text, count):
    assert by_former_owners(runs(text)) == count


def test_a_key_belongs_to_the_member_that_ran_it_last():
    assert keys_by_member(runs("ax1 bx1 cx1 ay2")) == {"x": 2, "y": 1}


def test_lines_become_records_with_times_since_the_fault():
    records = Records()
    for line in ("call a 1000000000", "call a 3000000000", "answer a 1000000000 2500000000"):
        records.add("m1", line)
    records.add("m2", "call a 1000000000")
    records.add("m2", "run a 2250000000 7")
    zero_ns = 2 * 10**9
    assert records.calls(zero_ns) == [
        ("m1", "a", -1, 0.5),
        ("m1", "a", 1, None),
        ("m2", "a", -1, None),
    ]
    assert records.executions(zero_ns) == [("m2", "a", 0.25, "7")]
    with pytest.raises(ValueError, match="Exception in thread"):
        records.add("m1", "Exception in thread")


def test_answers_are_counted_when_they_arrive_and_until_the_run_ends():
    held = history(HELD, calls("m3"), ended_s=5.5)
    assert answers_by_second(held, range(-1, 9)) == [1, 0, 0, 0, 4, 1]
