"""Generates seeded mixes of overload and slow handlers, beside bystanders that must not notice.

Each situation takes partitions of its own, adds calls, and says what it expects of them. Members 1
and 2 own the bystanders' keys, and member 3 may be slow. The control run has only the bystanders.
"""

import random
from collections import defaultdict
from dataclasses import replace
from functools import partial

from xxhash import xxh3_64_intdigest

from tests.overload.cluster import PARTITIONS, STEP_MS, Cluster, Message
from tests.overload.judge import (
    USEFUL_SHARE,
    arrivals_s,
    assert_surplus_refused,
    assert_unharmed,
    assert_useful,
    summary,
)

END_S = 7
FOR_EVER_S = 9_999
ONE_CREDIT_SHARE = 0.6  # after each call of two steps, the handler waits one step for the next
LARGE = bytes(1 << 20)
KEYS = defaultdict(list)  # by partition
for _number in range(40 * PARTITIONS):
    KEYS[xxh3_64_intdigest(b"k%d" % _number) % PARTITIONS].append(f"k{_number}")


class Mix:
    """The calls of one run, and the checks of their outcomes."""

    def __init__(self, seed, concurrency):
        self.rng = random.Random(seed)
        self.concurrency, self.credits = concurrency, 1_024
        self.unused = {me: list(range(me - 1, PARTITIONS, 3)) for me in (1, 2, 3)}
        self.calls, self.bystanders, self.checks, self.moves, self.movable = [], [], [], [], []
        self.neighbours = set()  # the bystanders' keys in a hot key's partition
        self.hot_share = USEFUL_SHARE
        for member in (1, 2, 1, 2):
            self.movable.append(self.partition(member))
            self.add_bystander(KEYS[self.movable[-1]][0])

    def partition(self, member=None):
        return self.unused[member or self.rng.choice((1, 2))].pop()

    def add_bystander(self, key, **options):
        times_s = arrivals_s(self.rng, 10, 0, END_S)
        self.bystanders += [Message(key, at_s, 1, 0.01, **options) for at_s in times_s]

    def add(self, keys, times_s, timeout_s, work_s, **options):
        choose = self.rng.choice
        calls = [Message(choose(keys), at_s, timeout_s, work_s, **options) for at_s in times_s]
        self.calls += calls
        return calls

    def steadily(self, per_s, until_s=END_S):
        return arrivals_s(self.rng, per_s, 0.5, until_s)

    def run(self):
        """Run the control and the mix, and judge them."""
        control = [replace(call) for call in self.bystanders]
        for calls in (control, self.bystanders + self.calls):
            Cluster(calls, self.concurrency, self.credits, self.moves).run()
        assert_unharmed(self.bystanders, control)
        for check in self.checks:
            check()


def assert_whole_and_in_order(calls):
    assert all(call.timely for call in calls), summary(calls)
    starts = [call.ran for call in calls]
    assert starts == sorted(starts), "the calls of one key ran out of order"


def _vary(mix, calls):
    """In every second mix, spread the handlers' times evenly around their mean."""
    for call in calls if mix.rng.random() < 0.5 else ():
        steps = round(call.work_s * 1000 / STEP_MS)
        call.work_s = mix.rng.randint(1, 2 * steps - 1) * STEP_MS / 1000


def overload(mix):
    """A key at 2 to 10 times its capacity, whose service is normal one timeout after that."""
    keys, work_s = KEYS[mix.partition()][:1], mix.rng.choice((0.02, 0.05))
    calls = mix.add(keys, mix.steadily(mix.rng.choice((2, 5, 10)) / work_s), 1, work_s)
    _vary(mix, calls)
    later = mix.add(keys, [END_S + 1 + n / 10 for n in range(5)], 0.1, work_s)
    mix.checks.append(partial(assert_useful, calls, 1, 1, END_S))
    mix.checks.append(partial(assert_whole_and_in_order, later))


def burst(mix, count=5_000):
    mix.movable.append(mix.partition())
    at_s = mix.rng.uniform(0, 2)
    calls = mix.add(KEYS[mix.movable[-1]][:1], [at_s] * count, 60, 0)
    mix.checks.append(partial(assert_whole_and_in_order, calls))


def hot_key(mix):
    """A key at four times its capacity, called from two members, and its partition's other keys."""
    mix.movable.append(mix.partition())
    hot, *others = KEYS[mix.movable[-1]]
    calls = mix.add([hot], mix.steadily(300), 2, 0.01)
    calls += mix.add([hot], mix.steadily(100), 2, 0.01, client=(2, "main"))
    mix.checks.append(partial(assert_useful, calls, 1, 1, END_S, mix.hot_share))
    for key in others[:2] if mix.concurrency == "key" else ():
        mix.add_bystander(key)
        mix.neighbours.add(key)


def stuck_handlers(mix):
    """Of a member's 64 partitions, 16 get stuck, one after the other."""
    member, calls = mix.rng.choice((1, 2)), []
    for number in range(16):
        keys = KEYS[mix.partition(member)][:1]
        calls += mix.add(keys, [0.5 + number / 20] * 250, 4, FOR_EVER_S)
    mix.checks.append(partial(assert_surplus_refused, calls))


def long_calls(mix):
    member = mix.rng.choice((1, 2))
    keys = [key for _ in range(8) for key in KEYS[mix.partition(member)]]
    mix.add(keys, mix.steadily(1_500, 2), 5, 3)


def slow_member(mix):
    keys = [key for partition in mix.unused[3] for key in KEYS[partition][:1]]
    mix.add(keys, mix.steadily(4_000, 2), 5, 20 * 0.01)


def slow_reader(mix):
    keys = KEYS[mix.partition()]
    for name in ("deaf", "deaf too"):
        mix.add(keys, [0.5] * 100, 5, 0, client=(1, name), reply=LARGE)


def large_replies(mix):
    """Large replies leave room for few messages, which calls to a stuck partition would take.

    That room is divided by partition, so G6 then does not hold for a hot key's neighbours.
    """
    mix.bystanders = [call for call in mix.bystanders if call.key not in mix.neighbours]
    mix.add_bystander(KEYS[mix.partition()][0], reply=LARGE)
    mix.add(KEYS[mix.partition()][:1], mix.steadily(300, 3), 4, FOR_EVER_S)


def moves(mix):
    mix.moves += [(mix.rng.uniform(0.5, 4), partition) for partition in mix.movable]


SITUATIONS = (
    overload,
    burst,
    hot_key,
    stuck_handlers,
    long_calls,
    slow_member,
    slow_reader,
    large_replies,
    moves,
)


def generated(seed, moved_hot_share=ONE_CREDIT_SHARE):
    """Return a mix of two to four situations, and their names."""
    rng = random.Random(seed)
    mix = Mix(seed, rng.choice(("partition", "key")))
    chosen = sorted(rng.sample(SITUATIONS, rng.randint(2, 4)), key=SITUATIONS.index)
    if mix.concurrency == "key" and {long_calls, moves} <= {*chosen}:
        # A hot key can move to a worker whose spare credits are taken, which is a limit of G8.
        mix.hot_share = moved_hot_share
    if {slow_member, slow_reader, large_replies} <= {*chosen}:
        del mix.unused[3][15:]  # with 17 stuck ones, this is G6's limit of 32 slow partitions
    for situation in chosen:
        situation(mix)
    return mix, [situation.__name__ for situation in chosen]
