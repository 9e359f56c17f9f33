"""Describes the records of a soak as text. Pure."""

from collections.abc import Iterator

from tests.bench.soak.records import (
    DESCRIPTORS,
    DISK,
    MEMORY,
    ROWS,
    Balance,
    End,
    Failure,
    Records,
    Work,
)
from tests.bench.soak.verdict import TREND_S_MIN, fault_shares, thirds


def summary(records: Records) -> Iterator[str]:
    """Yield the lines that precede the verdict."""
    yield from _medians(records, MEMORY, DESCRIPTORS)
    yield from _medians(records, ROWS, DISK)
    yield "\nPeak MiB of each container, as the sum of its processes' peaks"
    yield from (f"{name:28}{mib:8.0f}" for name, mib in sorted(records.peaks_mib().items()))
    for cluster in sorted({work.cluster for work in records.of(Work)}):
        share = fault_shares(records).get(cluster, 0)
        failures = sum(failure.cluster == cluster for failure in records.of(Failure))
        counted = sum(x.count for x in records.of(Balance) if x.cluster == cluster)
        yield f"\n{cluster}: {counted} effects, {failures} failures, faults {share:.0%} of the time"
        steps = (work for work in records.of(Work) if work.cluster == cluster)
        yield ", ".join(f"{work.step} {work.succeeded}/{work.planned}" for work in steps)
    for end in records.of(End):
        yield f"\nThe run used {end.cores:.2f} cores."
    if not records.run.has_cgroups:
        yield "NOT CHECKED: kills for memory, because no memory cgroup could be created."
    if records.run.seconds < TREND_S_MIN:
        yield f"NOT CHECKED: levelling off, which needs {TREND_S_MIN // 60} minutes."


def _medians(records: Records, *units: str) -> Iterator[str]:
    yield f"\n{'Median of each third':28}" + "".join(f"{unit:>24}" for unit in units)
    columns = [records.series(unit) for unit in units]
    for name in columns[0]:
        values = (x for column in columns for x in thirds(column[name], records.run.seconds))
        yield f"{name:28}" + "".join(f"{value:8.1f}" for value in values)
