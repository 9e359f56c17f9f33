"""The properties of overload protection. Each draws a workload and runs it through a queue.

The plain run gives every call so much time that the same queue is first in, first out and refuses
nothing. The timeouts of the protected run are then fitted to it, so that no seed is vacuous.

That comparison cannot see harm that the plain run does too, such as an unfair order. So the last
seven properties take their timeouts from what a caller needs by itself.
"""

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
        calls = _calls_of(self.callers)
        lost = [call for call in self.kept if not call.timely]
        assert not lost, f"{len(lost)} of {len(self.kept)} calls fail, first {lost[0]}"
        assert not any(call.ran and call.outcome == REFUSED for call in calls), "G3"
        if len(calls) <= queue.in_order_up_to and not self.callers[0].kills_s:
            starts = defaultdict(list)
            for call in sorted(calls, key=lambda call: call.sent):
                starts[call.key, call.shared] += [call.ran] * bool(call.ran)
            assert all(each == sorted(each) for each in starts.values()), "G4"
        if self.useful:
            least, *period = self.useful
            used = used_capacity(calls, queue.slots, *period)
            assert used >= least, f"answers use {used:.0%} of the capacity: {summary(calls)}"
            for caller in self.callers:
                served = {call.key for call in caller.calls if call.timely}
                assert len(served) >= KEYS, f"only the keys {served} of a caller get answers"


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


def shared_calls(rng, slots, _run):
    """Shared calls wait only a second for their client's turns, which are all served in order."""
    draw, size = Draw(rng, slots, means_s=(0.05, 0.2)), rng.randint(50, 100)
    turns = rng.choice((draw.batches, draw.closed_loop))(size, rng.randint(1, 2))
    reads = draw.impatient(size * draw.mean_s / 2).with_calls(shared=True)
    callers = [turns.with_calls(key="0").again(2 * size * draw.mean_s), reads.again(1.5)]
    return Case(f"{turns.name} of {size}", callers, _calls_of(callers))


def waiting_callers(rng, slots, _run):
    """Shared methods that outnumber a window are served in the time that their callees need."""
    draw, size = Draw(rng, slots, means_s=(0.005, 0.05)), rng.randint(40, 100)
    caller, keys = rng.choice((draw.batches, draw.closed_loop))(size, 2), rng.choice((1, 3, 100))
    for number, call in enumerate(caller.calls):
        call.key = str(number % keys)
    callers = [caller.again(2 * size * draw.mean_s + 1)]
    return Case(f"{caller.name} of {size} for {keys} keys", callers, _calls_of(callers))


def tenants(rng, slots, _run):
    """A key that needs less than its share is served, however long the calls of others take."""
    draw, others, factor = (
        Draw(rng, slots, means_s=(0.1, 0.4)),
        rng.randint(1, 2),
        rng.randint(3, 8),
    )
    long_s, rounds, callers = factor * draw.mean_s, 12, []
    for key in range(others):
        size = rng.randint(slots * 3 // 4, slots) // others * rng.choice((1, 1, 2))
        calls = draw.calls([n * long_s / size for n in range(size * rounds)], scale=factor)
        callers.append(Caller("slow", calls, size).with_calls(key=str(key)))
    places = rng.uniform(0.5, 0.75) * slots / (others + 1)
    times_s = [long_s + n * draw.mean_s / places for n in range(int(places * factor * rounds))]
    modest = Caller("modest", draw.calls(times_s)).with_calls(key=str(others))
    callers.append(modest.again(2 * long_s + MARGIN_S))
    about = f"{places:.1f} places beside {others} keys that are {factor} times as slow"
    return Case(about, callers, _calls_of(callers))


def hang_ups(rng, slots, _run):
    """Under overload by clients that hang up, the server is useful, and patient ones are served."""
    draw, timeouts_s = Draw(rng, slots, means_s=(0.5,)), rng.sample((4, 5, 6, 8), rng.randint(1, 2))
    load = rng.choice((2, 3)) * len(timeouts_s)  # the clients of each timeout are too many
    keys, until_s = rng.choice((KEYS, 1_000_000)), 6 * max(timeouts_s)
    calls = draw.stream(load, int(load * slots * until_s / draw.mean_s * 1.1)).calls
    for call in calls:
        call.key, call.timeout_s = str(rng.randrange(keys)), rng.choice(timeouts_s)
    patient = Caller("patient", draw.calls(range(0, until_s, 2))).again(60)
    about = f"{keys} keys leave after {timeouts_s} s, at {load} times the capacity"
    useful = 0.75, 2 * until_s / 3, until_s
    return Case(about, [Caller("leaving", calls), patient], patient.calls, useful)


def early_cancels(rng, slots, _run):
    """Under overload by clients that cancel just before their deadline, the server is useful."""
    timeout_s, load = rng.choice((1, 2, 5)), rng.choice((2, 3))
    draw, until_s = Draw(rng, slots, means_s=(timeout_s / 5, timeout_s / 10)), 6 * timeout_s
    caller = draw.stream(load, int(load * slots * until_s / draw.mean_s)).again(timeout_s)
    about = f"{draw.mean_s} of {timeout_s} s, at {load} times the capacity"
    return Case(about, [caller], useful=(0.75, 2 * until_s / 3, until_s))


def slow_timeouts(rng, slots, _run):
    """Quick calls are served while slow ones time out, if their cancels free enough places."""
    timeout_s, load, every = rng.choice((1, 2, 5)), rng.uniform(1.5, 2), rng.randint(5, 10)
    draw = Draw(rng, slots, means_s=(rng.uniform(0.5, 0.8) * timeout_s,))
    gap_s = draw.mean_s / (load * slots * every)
    times_s = [number * gap_s for number in range(int(6 * timeout_s / gap_s))]
    caller = Caller("stream", draw.calls(times_s)).again(timeout_s)
    quick = [call for number, call in enumerate(caller.calls) if number % every]
    for number, call in enumerate(caller.calls):
        call.key = str(number)
    for call in quick:
        call.work_s = timeout_s / 200
    about = f"one call in {every} takes {draw.mean_s:.2f} of {timeout_s} s, at a load of {load:.1f}"
    return Case(about, [caller], quick)


def reply_sizes(rng, slots, _run):
    """Once a client has had one reply of a size, it loses none of that size."""
    draw, callers = Draw(rng, slots, means_s=(0.005, 0.05)), []
    sizes = [rng.choice((1, 100)), *rng.sample((10, 2_000, 8_000, 16_000), 3)]
    for phase, size in enumerate(sizes):
        first = draw.closed_loop(1, rng.choice((1, 1, 2)), from_s=8 * phase)
        burst = draw.batches(rng.randint(100, 300), 1, from_s=8 * phase + 0.5)
        callers += [each.with_calls(reply_bytes=size).again(30) for each in (first, burst)]
    return Case(f"replies of {sizes} bytes", callers, _calls_of(callers))


def _calls_of(callers):
    return [call for caller in callers for call in caller.calls]


# Those that hold for every queue.
PROPERTIES = (fitting, impatient, recovery, overload)
