"""When a link counts as failing, and when it no longer does."""

import pytest

from parti_common.net.link_health import LinkHealth

FLAPPING = "open 0, fail 7, open 8, fail 15, open 16, fail 23, open 24"
# Events with their seconds, the second at which the link is judged, and its problem.
CASES = {
    "a restart of the peer": ("open 0, fail 60, fail 64", 64, ""),
    "a long silence after one failure": ("fail 0", 60, ""),
    "attempts far apart": ("fail 0, idle 60, fail 60", 60, ""),
    "a cut": ("open 0, fail 60, fail 65", 66, "cannot be opened"),
    "a cut that has healed": ("fail 0, fail 5, open 6", 6, ""),
    "two breaks": ("open 0, fail 7, open 8, fail 15, open 16", 17, ""),
    "three breaks": (FLAPPING, 38, "keeps breaking"),
    "three breaks and a stream that lasts": (FLAPPING, 39, ""),
    "a break after that stream": (f"{FLAPPING}, fail 60, open 61", 61, ""),
    "a renewal of that stream": (f"{FLAPPING}, open 60", 61, ""),
    "rare breaks": ("open 0, fail 20, open 21, fail 40, open 41, fail 60", 60, ""),
}


@pytest.mark.parametrize(("events", "second", "problem"), CASES.values(), ids=CASES)
def test_a_link_fails_while_it_stays_down_or_keeps_breaking(events, second, problem) -> None:
    health = LinkHealth()
    actions = {
        "open": health.opened,
        "idle": health.was_idle,
        "fail": lambda now_ms: health.failed(now_ms, "reset"),
    }
    for name, seconds in map(str.split, events.split(", ")):
        actions[name](int(seconds) * 1000)
    assert health.problem(second * 1000) == (problem and f"{problem} (reset)")


def test_a_link_that_keeps_breaking_is_announced_once() -> None:
    health, announced = LinkHealth(), []
    for now_ms in range(0, 5_000, 1_000):
        health.opened(now_ms)
        announced.append(health.failed(now_ms + 500, "reset"))
    assert announced == [False, False, True, False, False]
