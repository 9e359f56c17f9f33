"""Everything in the public surface of the last release still exists, or has an upgrade step.

A failure here means that a user's program, script or file would stop working. Restore what the line
describes. If users gain from the break, give its step in the changelog and add the line to
`removed.tsv`.
"""

import re
from collections.abc import Iterable, Mapping
from typing import Final

import pytest

from tests.released.programs import ROOT
from tests.surface.__main__ import surface
from tests.surface.released import RECORD, printed
from tests.surface.removals import removed, unannounced
from tools.images import DEFAULT_REGISTRY

# A fork has its own images, so `make owner` changes these defaults but not the records.
_RECORDED_REGISTRY: Final = re.compile(r"ghcr\.io/[\w-]+")
_LIMIT: Final = re.compile(r"(.+ at (?:least|most)) (\S+)")
_NEEDS: Final = re.compile(r"(.+ needs) (.+)")


def vanished(released: Iterable[str], today: Iterable[str]) -> list[str]:
    """Released lines that do not hold today. A wider limit or a smaller need holds the old one."""
    lines = set(today)
    limits = {found[1]: found[2] for line in lines if (found := _LIMIT.fullmatch(line))}
    needs = {found[1]: found[2] for line in lines if (found := _NEEDS.fullmatch(line))}
    return [
        line
        for line in released
        if line not in lines and not _is_wider(line, limits) and not _needs_less(line, needs)
    ]


def _is_wider(line: str, limits: Mapping[str, str]) -> bool:
    found = _LIMIT.fullmatch(line)
    if found is None or found[1] not in limits:
        return False
    before, now = float(found[2]), float(limits[found[1]])
    return now < before if found[1].endswith("least") else now > before


def _needs_less(line: str, needs: Mapping[str, str]) -> bool:
    found = _NEEDS.fullmatch(line)
    if found is None or found[1] not in needs:
        return False
    return set(needs[found[1]].split(", ")) - {"nothing"} <= set(found[2].split(", "))


def test_every_released_line_still_holds() -> None:
    recorded = _RECORDED_REGISTRY.sub(DEFAULT_REGISTRY, RECORD.read_text(encoding="utf-8"))
    released = recorded.splitlines()
    assert released
    gone = vanished(released, surface(ROOT))
    assert unannounced(gone, removed()) == []
    assert [line for line in removed() if line not in gone and not line.startswith("go ")] == []


@pytest.mark.external
def test_the_kept_lines_are_those_of_the_release() -> None:
    """The recorded lines cannot be edited by hand unnoticed."""
    assert printed() == RECORD.read_text(encoding="utf-8"), "python -m tests.surface.released"


_STEPS: Final = "\n\n### Before you upgrade\n\n"


@pytest.mark.parametrize(
    ("changelog", "is_listed", "is_accepted"),
    [
        (f"## 2.0{_STEPS}Delete `port: 1`.", True, True),
        (f"## 2.0{_STEPS}Delete `port: 1`.", False, False),
        (f"## 2.0{_STEPS}Delete the port.", True, False),
        (f"## 2.0{_STEPS}Delete `admin_port`.", True, False),
        (f"## 2.0\n\n`port` is gone.{_STEPS}Nothing.", True, False),
        (f"## 2.0{_STEPS}Nothing.\n\n### Fixed\n\n`port`", True, False),
        (f"## 2.0\n\n## 1.0{_STEPS}Delete `port`.", True, False),
    ],
)
def test_a_removal_needs_a_step_in_the_newest_section(changelog, is_listed, is_accepted):
    line = "setting port is 1 if absent"
    names = {line: "port"} if is_listed else {}
    assert unannounced([line], names, changelog) == ([] if is_accepted else [line])


@pytest.mark.parametrize(
    ("before", "now", "breaks"),
    [
        ("f() argument 2 is b", "f() argument 2 is c", True),
        ("setting n at most 7", "setting n at most 9", False),
        ("setting n at most 7", "setting n at most 5", True),
        ("setting n at least 1", "setting n at least 0", False),
        ("x length at most inf", "x length at most 253", True),
        ("f() needs a, b", "f() needs a", False),
        ("f() needs a", "f() needs nothing", False),
        ("f() needs a", "f() needs a, b", True),
        ("f() needs nothing", "f() needs a", True),
    ],
)
def test_only_narrowing_the_surface_is_reported(before: str, now: str, breaks: bool) -> None:  # noqa: FBT001
    assert vanished([before], [now, "something new"]) == [before] * breaks
