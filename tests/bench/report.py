"""The results of a benchmark run, as JSON and as the tables of docs/reference/performance.md."""

import math
import os
import platform
import sys
import sysconfig
from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path
from statistics import median
from typing import Any

from tests.bench.stats import Load, Loads, Pauses, Ratio, Spread
from tests.compiled import MODULES, is_compiled


def say(line: str) -> None:
    """Print a progress line to stderr."""
    sys.stderr.write(line + "\n")
    sys.stderr.flush()


def is_optimised() -> bool:
    """Return whether the interpreter was built with profile-guided optimisation, as the image's."""
    flags = " ".join(str(sysconfig.get_config_var(name)) for name in ("CONFIG_ARGS", "PY_CFLAGS"))
    # Debian optimises only its statically linked program, and reports the flags of its library.
    return "--enable-optimizations" in flags or "-fprofile-use" in flags or _is_debians()


def warnings() -> list[str]:
    """Return the reasons why this run would understate parti's speed."""
    found = []
    if not is_optimised():
        text = "was built without profile-guided optimisation, which costs a fifth more CPU"
        found.append(f"{sys.executable} {text}: name another in `make bench PYTHON=...`")
    if not all(map(is_compiled, MODULES)):
        found.append("the modules are not compiled: use `make bench`")
    if (load := os.getloadavg()[0]) > (os.cpu_count() or 1) / 2:
        found.append(f"the machine is busy, with a load average of {load:.1f}")
    return found


def _is_debians() -> bool:
    return sys.base_prefix == "/usr" and Path("/etc/debian_version").exists()


def machine() -> dict[str, Any]:
    """Describe the machine that runs the benchmark."""
    return {
        "python": platform.python_version(),
        "interpreter": str(Path(sys.executable).resolve()),
        "optimised": is_optimised(),
        "system": f"{platform.system()} {platform.release()} {platform.machine()}",
        "compiled": all(map(is_compiled, MODULES)),
        "cores": os.cpu_count(),
        "load_before": round(os.getloadavg()[0], 2),
    }


@dataclass(slots=True)
class Report:
    """Figures by name."""

    setting: dict[str, Any] = field(default_factory=dict)
    figures: dict[str, Spread | Pauses] = field(default_factory=dict)
    loads: dict[str, list[Load]] = field(default_factory=dict)
    # (work, peer): parti's figure and the peer's, for each round
    pairs: dict[tuple[str, str], list[tuple[float, float]]] = field(default_factory=dict)
    cpu_pairs: dict[tuple[str, str], list[tuple[float, float]]] = field(default_factory=dict)
    warnings: list[str] = field(default_factory=list)
    growth: list[dict[str, float]] = field(default_factory=list)
    network: list[dict[str, Any]] = field(default_factory=list)  # one entry per round trip
    summaries: list[list[str]] = field(default_factory=list)  # further tables, as lines
    left_out: list[str] = field(default_factory=list)

    def load(self, name: str, load: Load) -> Load:
        """Record and return one run of a closed loop."""
        self.loads.setdefault(name, []).append(load)
        costs = f", {load.cpu_us:,.0f} µs, p50 {load.p50_ms:.2f} ms"
        say(f"  {name}: {load.per_second:,.0f}/s{'' if math.isnan(load.p50_ms) else costs}")
        return load

    def figure(self, name: str, figure: Spread | Pauses) -> None:
        """Record a figure that is not from a closed loop."""
        self.figures[name] = figure
        say(f"  {name}: {figure}")

    def compare(
        self, work: str, in_flight: int, ours: Load, peer: str, theirs: Load, *, by_rate=False
    ) -> Ratio:
        """Record two runs of one round, and return the ratio of all rounds so far.

        Lone calls are compared by their latency unless `by_rate`, and others by their rate.
        """
        if in_flight == 1 and not by_rate:
            unit, pair = "p50 in ms", (ours.p50_ms, theirs.p50_ms)
        else:
            unit, pair = "per second", (ours.per_second, theirs.per_second)
        row = f"{work}, {in_flight} in flight, {unit}", peer
        self.pairs.setdefault(row, []).append(pair)
        self.cpu_pairs.setdefault(row, []).append((ours.cpu_us, theirs.cpu_us))
        return Ratio.of(self.pairs[row])

    def add(self, other: Report) -> None:
        """Take over the closed loops that another process has measured."""
        self.loads |= other.loads
        self.pairs |= other.pairs
        self.cpu_pairs |= other.cpu_pairs
        self.left_out += other.left_out

    def as_dict(self) -> dict[str, Any]:
        """Return all results, ready for JSON."""
        loads = {}
        for name, runs in self.loads.items():
            of = Loads.of(runs)
            loads[name] = {
                "per_second": of.per_second.as_dict(),
                "p50_ms": of.p50_ms.as_dict(),
                "p99_ms": of.p99_ms.as_dict(),
                "cpu_us": of.cpu_us.as_dict(),
            }
        return {
            **self.setting,
            "loads": loads,
            "ratios": {" / ".join(key): Ratio.of(of).as_dict() for key, of in self.pairs.items()},
            "growth": self.growth,
            "network": self.network,
            "left_out": self.left_out,
            "warnings": self.warnings,
            **{name: figure.as_dict() for name, figure in self.figures.items()},
        }

    def text(self) -> str:
        """Format the results as tables: loads with their extremes, ratios with their intervals."""
        growth = [[_number(value) for value in row.values()] for row in self.growth]
        blocks = [
            self._loads(),
            [f"{name:60}{figure!s:>30}" for name, figure in self.figures.items()],
            self.comparisons(),
            *self.summaries,
            markdown(list(self.growth[0]), growth) if growth else [],
            [f"{name}: {value}" for name, value in self.setting.items()],
            [f"left out: {reason}" for reason in self.left_out],
            [f"WARNING: {text}" for text in self.warnings],
        ]
        return "\n\n".join("\n".join(block) for block in blocks if block)

    def _loads(self) -> list[str]:
        lines = [f"{'load':60}{'per second':>38}{'CPU µs':>9}{'p50 ms':>26}{'p99 ms':>26}"]
        for name, runs in self.loads.items():
            of = Loads.of(runs)
            rate = f"{of.per_second!s:>38}{_number(of.cpu_us.median):>9}"
            lines.append(f"{name:60}{rate}{of.p50_ms!s:>26}{of.p99_ms!s:>26}")
        return lines if self.loads else []

    def comparisons(self) -> list[str]:
        """Return the lines of the table of ratios."""
        rows = []
        for (work, peer), pairs in self.pairs.items():
            (ours, theirs), ratio = _medians(pairs), Ratio.of(pairs)
            cpu = " / ".join(_medians(self.cpu_pairs.get((work, peer), [])))
            rounds = f"{ratio.rounds}{'' if ratio.is_narrow or not cpu else ', wide'}"
            rows.append([work, ours, f"{peer}: {theirs}", str(ratio), cpu, rounds])
        heads = ["Work", "parti", "Peer", "parti / peer", "CPU µs per call", "Rounds"]
        return markdown(heads, rows) if rows else []


def _medians(pairs: Sequence[tuple[float, float]]) -> list[str]:
    return [_number(median(side)) for side in zip(*pairs, strict=True)]


def _number(value: float) -> str:
    """Format a count in full, and a measurement with at most three significant digits."""
    return f"{value:,}" if isinstance(value, int) else f"{float(f'{round(value, 2):.3g}'):,.9g}"


def markdown(heads: list[str], rows: list[list[str]]) -> list[str]:
    """Return the lines of a table."""
    head, *body = (f"| {' | '.join(row)} |" for row in (heads, *rows))
    return [head, "|---" * len(heads) + "|", *body]
