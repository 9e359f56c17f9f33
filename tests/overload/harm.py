"""The four properties of overload protection. Each draws a workload and runs it through a queue.

The plain run gives every call so much time that the same queue is first in, first out and refuses
nothing. The timeouts of the protected run are then fitted to it, so that no seed is vacuous.
"""

from __future__ import annotations

import itertools
from collections import defaultdict
from dataclasses import replace

from tests.overload.judge import REFUSED, summary, used_capacity
from tests.overload.workloads import KEYS, OPEN_LOOP, PLAIN_S, Caller, Draw

# A call that ends with less than this left may meet a margin before its deadline.
MARGIN_S, FIT = 0.16, 0.85
ROUNDS, RECOVERED_ROUNDS = 9, 2


class Case:
    """Callers with their timeouts, and what their run must show."""

    def __init__(self, about, callers, kept=(), useful=None):
        self.about, self.callers = about, callers
        self.kept = list(kept)  # the calls that must be answered in time
        self.useful = useful  # the least useful share of the capacity, and its period

    def check(self, queue):
        calls = [call for caller in self.callers for call in caller.calls]
        lost = [call for call in self.kept if not call.timely]
        assert not lost, f"{len(lost)} of {len(self.kept)} calls fail, first {lost[0]}"
        assert not any(call.ran and call.outcome == REFUSED for call in calls), "G3"
        if len(calls) <= queue.in_order_up_to and not self.callers[0].kills_s:
            starts = defaultdict(list)
            for call in sorted(calls, key=lambda call: call.sent):
                starts[call.key] += [call.ran] * bool(call.ran)
            assert all(each == sorted(each) for each in starts.values()), "G4"
        if self.useful:
            least, *period = self.useful
            used = used_capacity(calls, queue.slots, *period)
            assert used >= least, f"answers use {used:.0%} of the capacity: {summary(calls)}"
            for caller in self.callers:
                served = {call.key for call in caller.calls if call.timely}
                assert len(served) == KEYS, f"only the keys {served} of a caller get answers"


def fitting(rng, slots, run):
    """If the plain run fails no call, the protected run fails none."""
    return _beside(Draw(rng, slots), run, impatient_s=0)


def impatient(rng, slots, run):
    """Calls that end with more time left than an impatient caller's timeout do not notice it."""
    return _beside(Draw(rng, slots), run, impatient_s=rng.choice((0.1, 0.2, 0.5, 2)))


def _beside(draw, run, impatient_s):
    callers = draw.ordinary()
    busy_s = sum(call.work_s for caller in callers for call in caller.calls) / draw.slots
    hasty = [draw.impatient(busy_s)] if impatient_s else []
    run(callers + hasty)
    # They repeat the first run's times of sending, which a closed loop would do too. Calls of the
    # same moment may then arrive in another order, so the control run has exactly this input.
    callers = [replace(caller, window=OPEN_LOOP, batch=1) for caller in callers]
    # The impatient calls expire in it too, which changes the turns of the other calls' keys.
    controls = [caller.again(PLAIN_S) for caller in callers]
    run(controls + [caller.again(impatient_s) for caller in hasty])
    patient = [
        caller.again(_fitted(draw.rng, control, impatient_s))
        for caller, control in zip(callers, controls, strict=True)
    ]
    kept = [call for caller in patient for call in caller.calls]
    about = [f"{caller.name} in {caller.calls[0].timeout_s} s" for caller in patient]
    return Case(about, patient + [caller.again(impatient_s) for caller in hasty], kept)


def _fitted(rng, caller, spare_s):
    tight_s = _longest_s(caller) / FIT + max(MARGIN_S, spare_s)
    return round(max(tight_s, rng.choice((0, 0, 30, 60))), 3)


def _longest_s(caller):
    assert all(call.timely for call in caller.calls), f"the plain run: {summary(caller.calls)}"
    return max(call.took_s for call in caller.calls)


def recovery(rng, slots, run, *, kills=False):
    """Some time after a disturbance, a steady load is answered whole, as it is without one."""
    draw = Draw(rng, slots, means_s=(0.02 * slots, 0.05 * slots))
    planned, size = draw.steady(ROUNDS)
    run([control := planned.again(PLAIN_S)])
    round_s = size * draw.mean_s / slots
    timeout_s = round(max(_longest_s(control), round_s / 2) / FIT + MARGIN_S, 3)
    callers = [steady := planned.again(timeout_s)]
    disturbance = rng.choice(("stall", "slow period", "burst", *["kill"] * kills))
    if disturbance == "stall":
        for call in steady.calls[size : size + slots]:
            call.work_s = round(rng.uniform(0.4, 1.2) * timeout_s, 3)
    elif disturbance == "slow period":
        for call in steady.calls[size : size + size // 2]:
            call.work_s = round(call.work_s * 3, 3)
    elif disturbance == "burst":
        callers.append(draw.batches(2 * size, 1, from_s=round_s).again(timeout_s))
    else:
        steady.kills_s = [round(rng.uniform(1, 2) * round_s, 3)]
    if rng.random() < 0.5:
        callers.append(draw.impatient(ROUNDS * round_s).again(0.1))
    about = f"{steady.name} in {timeout_s} s, {disturbance}, {len(callers)} callers"
    return Case(about, callers, steady.calls[-RECOVERED_ROUNDS * size :])


def overload(rng, slots, _run, *, onset=4):
    """At a multiple of the capacity, handlers do useful work for every caller and key (G8).

    The first `onset` timeouts do not count: the backlog grows, and then shows its handlers' times.
    A queue with few places is measured for longer. One place ends only about 12 slow calls in two
    timeouts, so that chance would decide the result.
    """
    draw = Draw(rng, slots, means_s=(0.05 * slots,))
    durations, timeout, load = rng.choice(
        (
            ("constant", 12, rng.choice((2, 4, 8))),
            ("exponential", 20, rng.choice((2, 4))),
            ("a tenth slow", 60, 2),
        )
    )
    timeout_s = round(timeout * draw.mean_s, 3)
    timeouts = onset + max(2, 6 // slots)
    until_s = timeouts * timeout_s
    callers = []
    for _ in range(2):
        calls = draw.stream(load / 2, timeouts * timeout * load * slots, durations).calls
        calls = itertools.takewhile(lambda call: call.sent_s < until_s, calls)
        callers.append(Caller("stream", list(calls)).again(timeout_s))
    about = f"{durations} times in {timeout_s} s at {load} times the capacity"
    return Case(about, callers, useful=(0.75, onset * timeout_s, until_s))


PROPERTIES = (fitting, impatient, recovery, overload)
