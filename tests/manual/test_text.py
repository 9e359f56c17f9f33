"""Figures, defaults, names and messages that the manual quotes agree with the product."""

from __future__ import annotations

import re

import parti
from parti_sidecar.config.settings import SETTINGS
from tests.manual.pages import DOCS, PAGES, ROOT, product_strings, written


def test_the_figures_of_the_readme_are_the_measured_ones() -> None:
    figure = re.compile(r"\d+,\d{3}|\d+\.\d+(?= ms| \|)")
    quoted = set(figure.findall(written(ROOT / "README.md")))
    assert quoted
    assert quoted <= set(figure.findall(written(DOCS / "performance.md")))


def repeated_defaults(text: str) -> list[str]:
    """Settings with a number in parentheses or in the next cell of a table."""
    names = "|".join(row.name for row in SETTINGS)
    return re.findall(rf"`({names})`,?\s(?:\(|\| |by default )?\d[\d,]*(?: \w+)?(?:\)| \|)", text)


def test_defaults_appear_in_the_reference_only() -> None:
    assert len(repeated_defaults("after `drain_ms`\n(20 s) | `capacity` | 100 |")) == 2
    assert [(page.name, one) for page in PAGES for one in repeated_defaults(written(page))] == []


def test_table_rows_are_whole() -> None:
    rows = [row for page in PAGES for row in re.findall(r"^\|.*", written(page), re.MULTILINE)]
    assert [row for row in rows if not row.endswith("|")] == []


def test_troubleshooting_quotes_real_messages() -> None:
    cells = re.findall(r"^\| (`.*?) \|", written(DOCS / "troubleshooting.md"), re.MULTILINE)
    quoted = set(re.findall(r"`(.*?)`", " ".join(cells))) - set(parti.Reason.__members__)
    assert quoted
    assert [text for text in quoted if text not in product_strings()] == []


def test_the_reference_has_every_public_name() -> None:
    listed = re.findall(r"^::: parti\.(\w+)$", written(DOCS / "api.md"), re.MULTILINE)
    assert set(parti.__all__) - set(listed) == set()
