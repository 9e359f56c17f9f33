"""Draws memory over time, with a panel for each kind of process and a curve for each pod."""

import math
import re
from collections import defaultdict
from collections.abc import Iterator

from tests.bench.soak.records import MEMORY, Fault, Points, Records
from tests.bench.soak.verdict import PEAK_MIB_MAX
from tests.support.layout import ROOT

COLUMNS, PANEL_WIDTH, PANEL_HEIGHT, HEADER = 3, 340, 220, 60
WIDTH, HEIGHT = 280, 160  # of the plot within a panel
COLORS = ("#3730a3", "#c2410c")


def drawn(records: Records) -> str:
    """Return the picture as SVG."""
    panels: dict[tuple[str, str], list[Points]] = defaultdict(list)
    for name, points in records.series(MEMORY).items():
        cluster, *_, process = name.split()
        panels[cluster, process].append(points)
    height = HEADER + PANEL_HEIGHT * math.ceil(len(panels) / COLUMNS)
    size = f'width="{COLUMNS * PANEL_WIDTH}" height="{height}"'
    namespace = re.search(r'xmlns="\S+"', (ROOT / "docs/images/lease.svg").read_text())[0]
    parts = [
        f'<svg {namespace} {size} font-family="sans-serif" font-size="13">',
        f'<rect {size} fill="white"/>',
        _text(45, 24, f"parti {records.run.version}: resident MiB over minutes"),
        _text(
            45, 44, "Blue is pod m1, and orange is m2. Grey marks the restarts of m3 and the cuts."
        ),
    ]
    for number, ((cluster, process), curves) in enumerate(panels.items()):
        row, column = divmod(number, COLUMNS)
        left, top = 45 + column * PANEL_WIDTH, HEADER + 25 + row * PANEL_HEIGHT
        faults = [fault for fault in records.of(Fault) if fault.cluster == cluster]
        parts += [f'<g transform="translate({left} {top})">', _text(0, -8, f"{cluster}: {process}")]
        parts += [*_plot(curves, faults, records.run.seconds), "</g>"]
    return "\n".join([*parts, "</svg>\n"])


def _plot(curves: list[Points], faults: list[Fault], seconds: float) -> Iterator[str]:
    highest = max(mib for points in curves for _, mib in points)
    top_mib = PEAK_MIB_MAX * max(1, math.ceil(highest / PEAK_MIB_MAX))

    def x(at_s: float) -> float:
        return round(WIDTH * min(1, at_s / seconds), 1)

    def y(mib: float) -> float:
        return round(HEIGHT * (1 - mib / top_mib), 1)

    for fault in faults:
        yield f'<path d="M{x(fault.from_s)} 0V{HEIGHT}H{x(fault.until_s)}V0Z" fill="#e2e8f0"/>'
    for quarter in range(5):
        mib, at_s = top_mib * quarter // 4, seconds * quarter / 4
        yield f'<path d="M0 {y(mib)}H{WIDTH}" stroke="#cbd5e1"/>'
        yield _text(-6, y(mib) + 4, str(mib), "end")
        yield _text(x(at_s), HEIGHT + 18, f"{at_s / 60:g}", "middle")
    for points, color in zip(curves, COLORS, strict=False):
        line = "L".join(f"{x(at_s)} {y(mib)}" for at_s, mib in points)
        yield f'<path d="M{line}" fill="none" stroke="{color}" stroke-width="1.5"/>'


def _text(x: float, y: float, text: str, anchor: str = "start") -> str:
    return f'<text x="{x}" y="{y}" text-anchor="{anchor}">{text}</text>'
