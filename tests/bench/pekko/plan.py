"""What is measured: the systems, their common load, the faults, and the runs that cover them."""

import itertools
from collections.abc import Iterable
from typing import NamedTuple

from parti_shard.keys import partition_of

SYSTEMS = {"parti": "parti", "Pekko": "Pekko with its defaults", "tuned": "Pekko, tuned"}
PARTITIONS = 30  # Pekko recommends ten shards for each member
TIMEOUT_S = 5
CALLS_PER_S = 50  # of each member during a fault
RATES = "rates"


class Fault(NamedTuple):
    title: str
    action: str
    hits_leader: bool = False
    is_headline: bool = False  # its figures are the medians of several runs


FAULTS = {
    "stop": Fault("a follower stops gracefully", "stop"),
    "kill": Fault("a follower is killed", "kill", is_headline=True),
    "freeze": Fault("a follower freezes", "freeze"),
    "undiallable": Fault("a follower cannot be dialled", "undiallable"),
    "loss": Fault("a follower loses 20 % of its packets", "loss"),
    "cut": Fault("a cut between the followers", "cut"),
    "leader-stop": Fault("the leader stops gracefully", "stop", hits_leader=True),
    "leader-kill": Fault("the leader is killed", "kill", hits_leader=True, is_headline=True),
    "leader-freeze": Fault("the leader freezes", "freeze", hits_leader=True),
}


class Run(NamedTuple):
    """One start of a system with one fault, or of all systems for the rates."""

    part: str  # a key of `FAULTS`, or `RATES`
    system: str
    number: int

    @property
    def name(self) -> str:
        return "-".join(str(word) for word in self if word)

    @property
    def mostly_waits(self) -> bool:
        """Whether timers of many seconds decide the result, so that other runs do not change it."""
        return self.part != RATES and self.system != "parti" and FAULTS[self.part].action != "stop"


def planned(parts: Iterable[str], systems: Iterable[str], repeats: int) -> list[Run]:
    """Return the runs for these parts: `repeats` for each headline figure, and else one."""
    runs = [
        Run(part, system, number + 1)
        for system, part in itertools.product(systems, parts)
        if part != RATES
        for number in range(repeats if FAULTS[part].is_headline else 1)
    ]
    return runs + [Run(RATES, "", number + 1) for number in range(repeats) if RATES in parts]


def batches(runs: list[Run], jobs: int) -> list[list[Run]]:
    """Group the runs that may share the machine, up to `jobs` at a time."""
    waiting = [run for run in runs if run.mostly_waits]
    shared = [waiting[at : at + jobs] for at in range(0, len(waiting), jobs)]
    return shared + [[run] for run in runs if not run.mostly_waits]


def shard_of(key: str) -> int:
    """Return Pekko's shard for a key of at most five ASCII characters, from Java's hash code."""
    return sum(ord(letter) * 31**at for at, letter in enumerate(reversed(key))) % PARTITIONS


def probed_keys() -> list[str]:
    """Return one key for each partition, so that a member of either system owns a third of them."""
    keys, partitions, shards = [], set(), set()
    for key in (f"p{number}" for number in range(10_000)):
        partition, shard = partition_of(key.encode(), PARTITIONS), shard_of(key)
        if partition not in partitions and shard not in shards:
            keys.append(key)
            partitions.add(partition)
            shards.add(shard)
    return keys
