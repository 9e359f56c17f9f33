"""Measures answers against offered load, and draws them."""

import re

from tests.bench.overload.service import Kind
from tests.bench.overload.situations import Trial, offered
from tests.support.layout import ROOT

IMAGES = ROOT / "docs" / "images"
LOADS = (0.5, 1, 1.5, 2, 3, 5, 10)
FROM_S, UNTIL_S = 4, 10
OFFERED_MAX, ANSWERED_MAX = 400, 40  # the ends of the axes, in calls per second

Points = list[tuple[float, float]]


async def measure(kind: Kind) -> Points:
    """Return the offered and the answered calls per second, for each load."""
    points = []
    async with Trial(kind).serving() as service:
        for load in LOADS:
            await service.play(calls := offered(kind, load, "constant", 0, UNTIL_S))
            sent = sum(call.sent_s >= FROM_S for call in calls)
            timely = sum(call.timely and FROM_S <= call.ended_s < UNTIL_S for call in calls)
            points.append((sent / (UNTIL_S - FROM_S), timely / (UNTIL_S - FROM_S)))
    return points


def drawn(points: Points) -> str:
    """Return the plot as SVG, in the style of the manual's other pictures."""
    model = (IMAGES / "lease.svg").read_text()
    parts = [
        "<title>Answers stay at the capacity while the offered load grows tenfold</title>",
        re.search(r"<style>.*</style>", model, re.DOTALL)[0],
        '<rect class="paper" width="720" height="320"/>',
        '<path d="M60 40V260H700"/>',
        f'<path class="dashed" d="M60 {_y(ANSWERED_MAX)}H700"/>',
        f'<text x="660" y="{_y(ANSWERED_MAX) - 10}">capacity</text>',
        '<text class="left" x="20" y="26">timely answers per second</text>',
        '<text x="380" y="306">offered calls per second</text>',
        *(f'<text x="{_x(n)}" y="282">{n}</text>' for n in range(0, OFFERED_MAX + 1, 40)),
        *(f'<text x="40" y="{_y(n) + 5}">{n}</text>' for n in range(0, ANSWERED_MAX + 1, 10)),
        *_curve(points),
    ]
    size = 'viewBox="0 0 720 320" width="720" height="320"'
    head = re.sub(r'viewBox=.* height="\d+"', size, model.splitlines()[0])
    return "\n  ".join([head, *parts]) + "\n</svg>\n"


def _curve(points: Points) -> list[str]:
    places = [(_x(sent), _y(answered)) for sent, answered in points]
    line = "L".join(f"{x} {y}" for x, y in places)
    return [
        f'<path class="blue" style="marker-end: none" d="M{line}"/>',
        *(f'<circle cx="{x}" cy="{y}" r="4" style="fill: var(--blue)"/>' for x, y in places),
        f'<text class="blue bold" x="500" y="{places[-1][1] + 26}">with shedding</text>',
    ]


def _x(per_s: float) -> int:
    return round(60 + 600 * per_s / OFFERED_MAX)


def _y(per_s: float) -> int:
    return round(260 - 200 * per_s / ANSWERED_MAX)
