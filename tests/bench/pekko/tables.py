"""The results as the tables of docs/reference/performance.md. This module is pure."""

import math
from statistics import median

from tests.bench.pekko.plan import FAULTS, RATES, SYSTEMS, Run
from tests.bench.pekko.records import Figures
from tests.bench.pekko.results import Rates, Result
from tests.bench.report import markdown
from tests.bench.rounds import IN_FLIGHT
from tests.bench.stats import Ratio

MISSING = "not run"
_PEERS = [system for system in SYSTEMS if system != "parti"]


def _seconds(value: float) -> str:
    if math.isinf(value):
        return "no recovery"
    return f"{value:.1f}" if value >= 0.1 else "below 0.1"


def _count(value: float) -> str:
    return f"{value:,.0f}"


def _rate(value: float) -> str:
    return _count(float(f"{value:.3g}"))


def fault_table(results: dict[Run, Result]) -> list[str]:
    """Return a row for each fault that has a result. A cell has each system's median."""
    figures = {run: Figures.of(each.history) for run, each in results.items() if each.history}
    rows = []
    for part, fault in FAULTS.items():
        by_system = [
            [each for run, each in figures.items() if (run.part, run.system) == (part, system)]
            for system in SYSTEMS
        ]
        cells = [
            " / ".join(text(median(x[at] for x in runs)) if runs else MISSING for runs in by_system)
            for at, text in enumerate((_seconds, _count, _count, _count))
        ]
        if any(by_system):
            rows.append([fault.title, *cells])
    heads = ["Fault", "Pause, s", "Failed calls", "Run by a former owner", "Members left"]
    return markdown(heads, rows) if rows else []


def _ratio(rates: dict[str, Rates], peer: str, in_flight: int) -> float:
    ours, theirs = (rates[system].rounds[in_flight] for system in ("parti", peer))
    return Ratio.of(list(zip(ours, theirs, strict=True))).median


def rate_table(results: dict[Run, Result]) -> list[str]:
    """Return the medians of the runs. A run's ratio is the median of those within its rounds."""
    runs = [each.rates for run, each in results.items() if run.part == RATES]
    if not runs:
        return []
    rows = [
        [
            f"calls per second, {count} in flight",
            *(_rate(median(median(x[system].rounds[count]) for x in runs)) for system in SYSTEMS),
            *(f"{median(_ratio(x, peer, count) for x in runs):.2f}" for peer in _PEERS),
        ]
        for count in IN_FLIGHT
    ]
    for title, field in (("before", "idle_mb"), ("after", "loaded_mb")):
        ours, *theirs = (median(getattr(x[system], field) for x in runs) for system in SYSTEMS)
        sizes, ratios = map(_count, (ours, *theirs)), (f"{ours / each:.2f}" for each in theirs)
        rows.append([f"MB of a member {title} the load", *sizes, *ratios])
    return markdown(["Figure", *SYSTEMS, *(f"parti / {peer}" for peer in _PEERS)], rows)


def _rates(rates: Rates) -> str:
    """Return the rates, and those in the warm-up, which show whether it was long enough."""
    warm_up = [rate for in_flight, rate in rates.warm_up if in_flight == 64]
    samples = warm_up[:: -max(1, len(warm_up) // 5)][::-1]
    medians = " / ".join(_rate(median(rates.rounds[count])) for count in IN_FLIGHT)
    return f"{medians} (warm-up with 64 in flight: {' '.join(map(_rate, samples))})"


def summary(run: Run, result: Result) -> str:
    """Return one line with the figures of a single run."""
    if result.history:
        pause_s, failed, late, left = Figures.of(result.history)
        text = f"pause {pause_s:.2f} s, {failed} failed, {late} by former owners, {left} left"
    else:
        text = "; ".join(f"{system} {_rates(each)}" for system, each in result.rates.items())
    modules = "" if result.machine["compiled"] or run.system in _PEERS else "; PLAIN MODULES"
    return f"{run.name}: {text}; {result.busy_cores:.2f} cores busy{modules}"
