"""Generates graphs of calls between entities, which `nodes.py` and `nodes.mjs` execute.

A graph is a tree of gathers. All of its methods are shared,
and it may return to any entity. Each call returns the number of calls that it stands for.
"""

import itertools
from dataclasses import dataclass, field
from random import Random
from typing import Final

import parti

PARTITIONS: Final = 16
KEYS_PER_PARTITION: Final = 700  # more than a partition's doubled window has places
ALL_PARTITIONS: Final = -1
CALLERS_KEY: Final = 0
DEPTH_MAX: Final = 6
WIDTH_MAX: Final = 2_000


def _keys() -> list[list[str]]:
    keys = [[] for _ in range(PARTITIONS)]
    for key in map("k{}".format, itertools.count()):
        keys[parti.partition_of(key, PARTITIONS)].append(key)
        if min(map(len, keys)) == KEYS_PER_PARTITION:
            return keys
    raise AssertionError


KEYS: Final = _keys()


@dataclass
class Gather:
    """Concurrent calls of one method. Each call of `run` makes all the gathers in `then`."""

    method: str  # "run" and "read" return once, and "watch" is a subscription
    width: int = 1
    keys: int = 1  # how many keys of each partition are called, or `CALLERS_KEY`
    partition: int = 0
    kind: str = "Left"
    pause_ms: int = 0  # of `run` before its calls, so that callers accumulate
    then: list[Gather] = field(default_factory=list)

    def calls(self) -> int:
        """Return the number of calls, including the nested ones."""
        return self.width * (1 + sum(each.calls() for each in self.then))

    def key(self, number: int, callers_key: str) -> str:
        """Return the key of the call with this number."""
        if self.keys == CALLERS_KEY:
            return callers_key
        if self.partition == ALL_PARTITIONS:
            return KEYS[number % PARTITIONS][number // PARTITIONS % self.keys]
        return KEYS[self.partition][number % self.keys]


@dataclass
class Graph:
    """The calls of a client, and the subscriptions that it keeps open meanwhile."""

    calls: Gather
    subscriptions: Gather = field(default_factory=lambda: Gather("watch", 0))


def generate(seed: int, calls_max: int) -> Graph:
    """Return a graph with at most so many calls, most of which meet in one partition."""
    rng = Random(seed)
    subscriptions = Gather("watch", rng.choice((0, 0, 100, 128)), rng.choice((1, 1, 4, 128)))
    # A nested subscription needs one of the 128 that a partition allows.
    leaves = ("read", "read", "read", "run", *["watch"] * (subscriptions.width < 128))
    while True:
        levels = rng.choice((1, 2, 2, 3, 3, 4, DEPTH_MAX))
        widths = [1] * levels
        total = rng.choice((300, 600, 1_000, WIDTH_MAX))
        outer = rng.choice((1, 1, 4, 40))
        widths[rng.randrange(levels)] *= outer
        widths[rng.randrange(levels)] *= total // outer
        calls = _shared(rng, widths, leaves)
        if calls.calls() <= calls_max:
            return Graph(calls, subscriptions)


def _shared(rng: Random, widths: list[int], leaves: tuple[str, ...]) -> Gather:
    """Return a gather of shared methods, with one more level below it for each further width."""
    gather = _aimed(rng, "run", widths[0])
    gather.pause_ms = rng.choice((0, 20, 200))
    if widths[1:]:
        gather.then.append(_shared(rng, widths[1:], leaves))
    if not widths[1:] or rng.random() < 0.25:
        gather.then.append(_aimed(rng, rng.choice(leaves), 1))
    return gather


def _aimed(rng: Random, method: str, width: int) -> Gather:
    keys = rng.choice((CALLERS_KEY, CALLERS_KEY, 1, 1, 1, 2, 5, 40, KEYS_PER_PARTITION))
    partition = rng.choice((0, 0, 0, 0, 1, ALL_PARTITIONS))
    return Gather(method, width, keys, partition, rng.choice(("Left", "Left", "Right")))


def chain(*gathers: Gather) -> Gather:
    """Return the first gather, in which each call makes the next one, and so on."""
    for outer, inner in itertools.pairwise(gathers):
        outer.then.append(inner)
    return gathers[0]
