"""Draws the latency of a message over the network's round trip, from a result of `make bench`."""

import argparse
import json
import math
import re
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from tests.bench.network.part import NATS_NEAR, NATS_PYTHON, OURS, PYTHON, ROUND_TRIPS_MS
from tests.support.layout import ROOT

IMAGES = ROOT / "docs" / "images"
LEFT, RIGHT, TOP, BOTTOM, HEIGHT = 60, 490, 50, 340, 400
LINE_HEIGHT = 18
STEPS_MAX = 7  # of an axis
DASHES = {PYTHON: "8 4", NATS_PYTHON: "8 4", NATS_NEAR: "2 3"}


def drawn(points: Sequence[dict[str, Any]]) -> str:
    """Return the plot as SVG, in the style of the manual's other pictures."""
    x_max = max(point["round_trip_ms"] for point in points) * 1.03
    y_max = max(max(point["p50_ms"].values()) for point in points) * 1.05

    def x(ms: float) -> int:
        return round(LEFT + (RIGHT - LEFT) * ms / x_max)

    def y(ms: float) -> int:
        return round(BOTTOM - (BOTTOM - TOP) * ms / y_max)

    model = (IMAGES / "lease.svg").read_text()
    parts = [
        "<title>Latency of one call with parti and NATS, by the network's round trip</title>",
        *re.findall(r"<style>.*</style>", model, re.DOTALL),
        f'<rect class="paper" width="720" height="{HEIGHT}"/>',
        f'<path d="M{LEFT} {TOP}V{BOTTOM}H{RIGHT}"/>',
        '<text class="left" x="20" y="26">median latency of one call, ms</text>',
        f'<text x="{x(x_max / 2)}" y="{BOTTOM + 46}">measured round trip of a link, ms</text>',
        f'<text x="{LEFT}" y="{BOTTOM + 22}">loopback</text>',
        *(f'<text x="{x(ms)}" y="{BOTTOM + 22}">{ms:g}</text>' for ms in _ticks(x_max)[1:]),
        *(f'<text x="36" y="{y(ms) + 5}">{ms:g}</text>' for ms in _ticks(y_max)),
    ]
    last, label_y = points[-1]["p50_ms"], 0
    for name in sorted(last, key=last.get, reverse=True):
        label_y = max(y(last[name]), label_y + LINE_HEIGHT)  # close curves need separate labels
        places = [(x(point["round_trip_ms"]), y(point["p50_ms"][name])) for point in points]
        parts += _curve(name, places, label_y)
    size = f'viewBox="0 0 720 {HEIGHT}" width="720" height="{HEIGHT}"'
    head = re.sub(r'viewBox=.* height="\d+"', size, model.splitlines()[0])
    return "\n  ".join([head, *parts]) + "\n</svg>\n"


def _ticks(end: float) -> list[float]:
    """Return round values from 0 up to `end`."""
    unit = 10.0 ** math.floor(math.log10(end / STEPS_MAX))
    step = next(unit * factor for factor in (1, 2, 5, 10) if unit * factor * STEPS_MAX >= end)
    return [step * number for number in range(int(end / step) + 1)]


def _curve(name: str, places: Sequence[tuple[int, int]], label_y: int) -> list[str]:
    color = "blue" if name in OURS else "red"
    style = f"marker-end: none; stroke-dasharray: {DASHES.get(name, 'none')}"
    line = "L".join(f"{x} {y}" for x, y in places)
    return [
        f'<path class="{color}" style="{style}" d="M{line}"/>',
        *(f'<circle cx="{x}" cy="{y}" r="3" style="fill: var(--{color})"/>' for x, y in places),
        f'<path class="{color}" style="{style}" d="M{RIGHT + 6} {label_y}h20"/>',
        f'<text class="{color} left" x="{RIGHT + 32}" y="{label_y + 5}">{name}</text>',
    ]


def main(words: Sequence[str] | None = None) -> None:
    """Write the plot of a result."""
    parser = argparse.ArgumentParser("python -m tests.bench.network.plot", description=__doc__)
    parser.add_argument("result", type=Path, help="a JSON file in bench-results/")
    parser.add_argument("--out", type=Path, default=IMAGES / "network.svg")
    arguments = parser.parse_args(words)
    try:
        points = json.loads(arguments.result.read_text()).get("network", [])
    except (OSError, ValueError) as error:
        parser.error(f"cannot read {arguments.result}: {error}")
    if len(points) < len(ROUND_TRIPS_MS):
        found = f"{arguments.result} has {len(points)} of {len(ROUND_TRIPS_MS)} round trips"
        parser.error(f'{found}: run `make bench BENCH="--only network"`')
    arguments.out.write_text(drawn(points))
    print(f"written to {arguments.out}")


if __name__ == "__main__":
    main()
