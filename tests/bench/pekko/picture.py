"""Draws the answered calls over time when a follower is killed, with a panel for each system.

A curve ends with its run, soon after service is steady again.
"""

import re

from tests.bench.pekko.plan import CALLS_PER_S, SYSTEMS, Run
from tests.bench.pekko.records import History, answers_by_second, longest_pause_s
from tests.bench.pekko.results import Result
from tests.support.layout import ROOT

FAULT = "kill"
SECONDS = range(-5, 60)
OFFERED = 2 * CALLS_PER_S  # by the two members that remain
LEFT, RIGHT, TOP, PANEL, HEIGHT = 60, 710, 30, 125, 455
OFFERED_HEIGHT = 45  # leaves room for the burst of answers to the calls that have waited


def median_histories(results: dict[Run, Result]) -> dict[str, History]:
    """Return for each system that has any the run with the median pause."""
    found = {}
    for system in SYSTEMS:
        runs = [
            x.history for run, x in results.items() if (run.part, run.system) == (FAULT, system)
        ]
        if runs:
            found[system] = sorted(runs, key=longest_pause_s)[len(runs) // 2]
    return found


def drawn(histories: dict[str, History]) -> str:
    """Return the picture as SVG, in the style of the manual's other pictures."""
    model = (ROOT / "docs/images/lease.svg").read_text()
    bottom = TOP + PANEL * len(SYSTEMS)
    parts = [
        "<title>Answered calls per second when one of three members is killed</title>",
        re.search(r"<style>.*</style>", model, re.DOTALL)[0],
        f'<rect class="paper" width="720" height="{HEIGHT}"/>',
        '<text class="left" x="20" y="26">answered calls per second</text>',
        f'<text x="385" y="{bottom + 42}">seconds since a follower was killed</text>',
        *(f'<text x="{_x(at)}" y="{bottom + 20}">{at}</text>' for at in range(0, SECONDS.stop, 10)),
    ]
    for number, system in enumerate(SYSTEMS, 1):
        parts += _panel(system, histories[system], TOP + PANEL * number)
    parts.append(f'<path class="dashed" d="M{_x(0)} {TOP + 10}V{bottom}"/>')
    size = f'viewBox="0 0 720 {HEIGHT}" width="720" height="{HEIGHT}"'
    head = re.sub(r'viewBox=.* height="\d+"', size, model.splitlines()[0])
    return "\n  ".join([head, *parts]) + "\n</svg>\n"


def _panel(system: str, history: History, base: int) -> list[str]:
    def y(answers: int) -> int:
        return base - round(OFFERED_HEIGHT * answers / OFFERED)

    color = "blue" if system == "parti" else "red"
    counts = answers_by_second(history, SECONDS)
    steps = "".join(f"V{y(n)}H{_x(at)}" for at, n in enumerate(counts, SECONDS.start + 1))
    label = f"{SYSTEMS[system]}: a pause of {longest_pause_s(history):.1f} s"
    return [
        f'<path class="{color}" style="marker-end: none" d="M{LEFT} {y(counts[0])}{steps}"/>',
        f'<path d="M{LEFT} {base}H{RIGHT}"/>',
        *(f'<text x="40" y="{y(answers) + 5}">{answers}</text>' for answers in (0, OFFERED)),
        f'<text class="{color} bold left" x="{_x(1)}" y="{base - 8}">{label}</text>',
    ]


def _x(second: int) -> int:
    return round(LEFT + (RIGHT - LEFT) * (second - SECONDS.start) / len(SECONDS))
