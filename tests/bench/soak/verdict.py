"""Judges the records of a soak. Pure.

A quantity has levelled off if its median in the last third of the run is hardly above that in the
second third. The first third fills the caches. Peaks are compared only with the limit, because a
sample falls on a snapshot or a fault by chance.
"""

import math
from collections import defaultdict
from collections.abc import Iterator
from statistics import median
from typing import Final

from tests.bench.soak.records import (
    DESCRIPTORS,
    DISK,
    MEMORY,
    ROWS,
    Balance,
    End,
    Exit,
    Failure,
    Fault,
    Points,
    Records,
    Work,
)

# The manual promises this for a sidecar, and requests it for a worker in production.
PEAK_MIB_MAX: Final = 256
# The growth that counts as noise: an amount, plus a share of the earlier level. Under a steady
# load, the freed memory that the allocator keeps varies by about 6 MiB.
NOISE: Final = {MEMORY: (8, 0), DESCRIPTORS: (4, 0), ROWS: (20, 0.1), DISK: (4, 0.2)}
TREND_S_MIN: Final = 600  # in a shorter run, remembered answers still pile up in the second third
SUCCEEDED_SHARE_MIN: Final = 0.9
FAULT_SHARE_MAX: Final = 0.25  # of the time, so that faults cannot excuse every failure
# The operator repeats these after an election or a refusal, and no caller notices.
REPEATED_STEPS: Final = ("poll", "move")


def problems(records: Records) -> list[str]:
    """Return everything that makes the run fail."""
    is_long = records.run.seconds >= TREND_S_MIN  # a brief trial consists mostly of its faults
    found = [f"{x.container} at {x.at_s:.0f} s: {x.cause}" for x in records.of(Exit)]
    found += [
        f"{container} reached {mib:.0f} MiB, above {PEAK_MIB_MAX}"
        for container, mib in records.peaks_mib().items()
        if mib > PEAK_MIB_MAX
    ]
    found += _unexcused_failures(records)
    found += [f"calls did not count once: {x}" for x in records.of(Balance) if not is_exact(x)]
    found += [
        f"{x.cluster} {x.step}: only {x.succeeded} of {x.planned} succeeded"
        for x in records.of(Work)
        if x.succeeded < (SUCCEEDED_SHARE_MIN * x.planned if is_long else 1)
    ]
    if not records.of(End):
        found.append("the run ended early")
    elif is_long:
        found += [*_growth(records), *_long_faults(records)]
    return found


def is_exact(balance: Balance) -> bool:
    """Return whether an account holds each acknowledged call once, and others at most once."""
    unknown = sorted(balance.sent.unknown)
    count, total = balance.count - balance.sent.count, balance.total - balance.sent.total
    least, most = sum(unknown[:count]), sum(unknown[::-1][:count])
    return 0 <= count <= len(unknown) and least <= total <= most


def thirds(points: Points, seconds: float) -> list[float]:
    """Return the median of each third of the run, or NaN where it has no sample."""
    parts = ([value for at_s, value in points if 3 * at_s // seconds == n] for n in range(3))
    return [median(values) if values else math.nan for values in parts]


def _growth(records: Records) -> Iterator[str]:
    for unit, (amount, share) in NOISE.items():
        if not records.series(unit):
            yield f"there is no sample of {unit}"
        for name, points in records.series(unit).items():
            _, before, last = thirds(points, records.run.seconds)
            if not last <= before * (1 + share) + amount:  # also true for NaN
                yield f"{name} has not levelled off: from {before:.1f} to {last:.1f} {unit}"


def _unexcused_failures(records: Records) -> Iterator[str]:
    faults, by_step = records.of(Fault), defaultdict(list)
    for failure in records.of(Failure):
        is_excused = failure.step in REPEATED_STEPS or any(_meets(failure, x) for x in faults)
        if failure.is_wrong or not is_excused:
            by_step[failure.cluster, failure.step].append(failure)
    for failures in by_step.values():
        yield f"{len(failures)} failures that no fault explains, the first: {failures[0]}"


def _meets(failure: Failure, fault: Fault) -> bool:
    overlaps = failure.from_s <= fault.until_s and fault.from_s <= failure.until_s
    return overlaps and failure.cluster == fault.cluster


def fault_shares(records: Records) -> dict[str, float]:
    """Return the share of the run that each cluster spent in faults."""
    shares: dict[str, float] = defaultdict(float)
    for fault in records.of(Fault):
        shares[fault.cluster] += (fault.until_s - fault.from_s) / records.run.seconds
    return shares


def _long_faults(records: Records) -> Iterator[str]:
    for cluster, share in fault_shares(records).items():
        if share > FAULT_SHARE_MAX:
            yield f"{cluster} spent {share:.0%} of the run in faults and their recovery"
