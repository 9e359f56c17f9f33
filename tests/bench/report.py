"""The results of a benchmark run, as JSON and as the tables of docs/performance.md."""

from __future__ import annotations

import os
import platform
import sys
import sysconfig
from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path
from statistics import median
from typing import Any

from tests.bench.stats import Load, Loads, Pauses, Spread
from tests.compiled import MODULES, is_compiled


def say(line: str) -> None:
    """Print a progress line to stderr."""
    sys.stderr.write(line + "\n")
    sys.stderr.flush()


def interpreter() -> str:
    """Name the interpreter, and whether it was built with profile-guided optimisation.

    The image's interpreter is; a plain build lowers parti's ratios to its peers by about a fifth.
    """
    flags = " ".join(str(sysconfig.get_config_var(name)) for name in ("CONFIG_ARGS", "PY_CFLAGS"))
    # Debian optimises only its statically linked program, and reports the flags of its library.
    optimised = "--enable-optimizations" in flags or "-fprofile-use" in flags or _is_debians()
    build = (
        "optimised" if optimised else "not optimised: prefer `make bench PYTHON=/usr/bin/python3`"
    )
    return f"{Path(sys.executable).resolve()}, {build}"


def _is_debians() -> bool:
    return sys.base_prefix == "/usr" and Path("/etc/debian_version").exists()


def machine() -> dict[str, Any]:
    """Describe the machine that runs the benchmark."""
    return {
        "python": platform.python_version(),
        "interpreter": interpreter(),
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
    growth: list[dict[str, float]] = field(default_factory=list)
    left_out: list[str] = field(default_factory=list)

    def load(self, name: str, load: Load) -> Load:
        """Record and return one run of a closed loop."""
        self.loads.setdefault(name, []).append(load)
        say(f"  {name}: {load.per_second:,.0f}/s p50 {load.p50_ms:.2f} p99 {load.p99_ms:.2f} ms")
        return load

    def figure(self, name: str, figure: Spread | Pauses) -> None:
        """Record a figure that is not from a closed loop."""
        self.figures[name] = figure
        say(f"  {name}: {figure}")

    def compare(self, work: str, in_flight: int, ours: Load, peer: str, theirs: Load) -> None:
        """Record two runs of one round: their latency with one call in flight, otherwise their
        rate.
        """
        if in_flight == 1:
            unit, pair = "p50 in ms", (ours.p50_ms, theirs.p50_ms)
        else:
            unit, pair = "per second", (ours.per_second, theirs.per_second)
        self.pairs.setdefault((f"{work}, {in_flight} in flight, {unit}", peer), []).append(pair)

    def as_dict(self) -> dict[str, Any]:
        """Return all results, ready for JSON."""
        loads = {}
        for name, runs in self.loads.items():
            of = Loads.of(runs)
            loads[name] = {
                "per_second": of.per_second.as_dict(),
                "p50_ms": of.p50_ms.as_dict(),
                "p99_ms": of.p99_ms.as_dict(),
            }
        return {
            **self.setting,
            "loads": loads,
            "ratios": {" / ".join(key): _ratio(of).as_dict() for key, of in self.pairs.items()},
            "growth": self.growth,
            "left_out": self.left_out,
            **{name: figure.as_dict() for name, figure in self.figures.items()},
        }

    def text(self) -> str:
        """Format the results as tables of "median (lowest..highest)" over the rounds."""
        growth = [[_number(value) for value in row.values()] for row in self.growth]
        blocks = [
            self._loads(),
            [f"{name:60}{figure!s:>30}" for name, figure in self.figures.items()],
            self._comparisons(),
            _markdown(list(self.growth[0]), growth) if growth else [],
            [f"{name}: {value}" for name, value in self.setting.items()],
            [f"left out: {reason}" for reason in self.left_out],
        ]
        return "\n\n".join("\n".join(block) for block in blocks if block)

    def _loads(self) -> list[str]:
        lines = [f"{'load':44}{'per second':>38}{'p50 ms':>31}{'p99 ms':>31}"]
        for name, runs in self.loads.items():
            of = Loads.of(runs)
            lines.append(f"{name:44}{of.per_second!s:>38}{of.p50_ms!s:>31}{of.p99_ms!s:>31}")
        return lines if self.loads else []

    def _comparisons(self) -> list[str]:
        rows = []
        for (work, peer), pairs in self.pairs.items():
            ours, theirs = (_number(median(side)) for side in zip(*pairs, strict=True))
            rows.append([work, ours, f"{peer}: {theirs}", str(_ratio(pairs))])
        return _markdown(["Work", "parti", "Peer", "parti / peer"], rows) if rows else []


def _ratio(pairs: Sequence[tuple[float, float]]) -> Spread:
    return Spread.of([ours / theirs for ours, theirs in pairs])


def _number(value: float) -> str:
    """Format a count in full, and a measurement with at most three significant digits."""
    return f"{value:,}" if isinstance(value, int) else f"{float(f'{round(value, 2):.3g}'):,.9g}"


def _markdown(heads: list[str], rows: list[list[str]]) -> list[str]:
    head, *body = (f"| {' | '.join(row)} |" for row in (heads, *rows))
    return [head, "|---" * len(heads) + "|", *body]
