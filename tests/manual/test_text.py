"""Figures, defaults, names and messages that the manual quotes agree with the product."""

from __future__ import annotations

import re

import pytest

import parti
from parti_sidecar.config.settings import SETTINGS
from tests.kube.scenarios.console import section
from tests.manual.pages import DOCS, PAGES, ROOT, product_strings, written

_NUMBER = r"(\d+(?:\.\d+)?)"
# For each claim of the README: its words, and the words of its row on the performance page.
_CLAIMS = {
    "move": ("graceful move pauses a partition for # ms", r"\| graceful move \| # ms"),
    "move of entities": ("or # ms if its entities", r"a killed follower \| # ms"),
    "remembered calls": ("remember #,# calls", "partitions had #,# in PostgreSQL"),
    "crash": (
        "crash pauses it for # s, or up to # s if the leader",
        r"\| killed member \| # s, the default lease; up to # s for the leader",
    ),
    "Pekko": (
        "crash pauses keys for # s, or # s when tuned",
        r"\| a follower is killed \| [\d.]+ / # / # \|",
    ),
}
# The README gives these as a range, which covers the table's machine and the others.
_RANGES = {
    "lone message": (
        "Python takes # to # times as long",
        r"\| Python \| # \|",
        "Python took # to # times as long",
    ),
    "messages": (
        "carries # to # times as many to one owner",
        r"\| Python \| [\d.]+ \| # \|",
        "Python with 64 in flight carried # to # times",
    ),
    "entities": (
        "PostgreSQL answer # to # times as many calls",
        r"\| entity calls on PostgreSQL, 64 in flight, per second \|[^|]+\|[^|]+\| # ",
        "entities answered # to # times",
    ),
}


def readme_figures() -> str:
    return section(written(ROOT / "README.md"), "Figures")


def figures(pattern: str, text: str) -> list[float]:
    """Return the numbers that stand for each # of a pattern, which must match exactly once."""
    [found] = re.finditer(pattern.replace("#", _NUMBER), " ".join(text.split()))
    return [float(number) for number in found.groups()]


@pytest.mark.parametrize(("claim", "row"), _CLAIMS.values(), ids=_CLAIMS)
def test_a_figure_of_the_readme_is_that_of_its_row(claim: str, row: str) -> None:
    measured = figures(row, written(DOCS / "reference/performance.md"))
    assert figures(claim, readme_figures()) == [round(value, 1) for value in measured]


@pytest.mark.parametrize(("claim", "row", "second"), _RANGES.values(), ids=_RANGES)
def test_a_range_of_the_readme_closely_covers_its_rows(claim: str, row: str, second: str) -> None:
    page = written(DOCS / "reference/performance.md")
    measured = figures(row, page) + figures(second, page)
    low, high = figures(claim, readme_figures())
    assert 0.85 * min(measured) <= low <= min(measured)
    assert max(measured) <= high <= 1.15 * max(measured)


def test_every_figure_of_the_readme_is_compared() -> None:
    text = " ".join(readme_figures().split())
    for claim, *_ in (*_CLAIMS.values(), *_RANGES.values()):
        text = re.sub(claim.replace("#", _NUMBER), "", text)
    assert re.findall(_NUMBER, text.replace("64 in flight", "")) == []


_TIMES = {"ms": 1, "s": 1_000, "second": 1_000, "minute": 60_000, "hour": 3_600_000}
_UNITS = _TIMES | {"KiB": 1 << 10, "MiB": 1 << 20, "GiB": 1 << 30}
_DEFAULTS = {row.name: row.default for row in SETTINGS if type(row.default) is int}
_AMOUNT = rf"(\d[\d,]*)(?:\s({'|'.join(_UNITS)})s?)?"
_STATEMENTS = (
    rf"\s\((?:by\sdefault\s)?{_AMOUNT}(?:\sby\sdefault)?\)",
    rf" \| {_AMOUNT} \|",
    rf",\s(?:which\sis\s)?by\sdefault\s{_AMOUNT}\b",
    rf",?\s(?:which\sis\s|is\s)?{_AMOUNT}\sby\sdefault",
)


def stated_defaults(text: str) -> list[tuple[str, int]]:
    """Return each setting that the text gives a default, with that value in the setting's unit."""
    return [
        (name, int(number.replace(",", "")) * _UNITS.get(unit, 1))
        for statement in _STATEMENTS
        for name, number, unit in re.findall(rf"`({'|'.join(_DEFAULTS)})`{statement}", text)
    ]


def test_a_default_is_read_in_each_wording() -> None:
    text = (
        "after `drain_ms`\n(21 s) | `capacity` | 1,000 | `kv_bytes_max`, by default 2 MiB, and "
        "`handover_ms`, which is 3 seconds by default"
    )
    assert stated_defaults(text) == [
        ("drain_ms", 21_000),
        ("capacity", 1_000),
        ("kv_bytes_max", 2 << 20),
        ("handover_ms", 3_000),
    ]


def test_the_defaults_in_guides_are_those_of_the_settings() -> None:
    stated = [(page.name, *one) for page in PAGES for one in stated_defaults(written(page))]
    assert stated
    assert [(page, name, value) for page, name, value in stated if value != _DEFAULTS[name]] == []


def test_troubleshooting_quotes_real_messages() -> None:
    cells = re.findall(r"^\| (`.*?) \|", written(DOCS / "on-call/troubleshooting.md"), re.MULTILINE)
    quoted = set(re.findall(r"`(.*?)`", " ".join(cells))) - set(parti.Reason.__members__)
    assert quoted
    assert [text for text in quoted if text not in product_strings()] == []


def test_the_reference_has_every_public_name() -> None:
    listed = re.findall(r"^::: parti\.(\w+)$", written(DOCS / "reference/python.md"), re.MULTILINE)
    assert set(parti.__all__) - set(listed) == set()
