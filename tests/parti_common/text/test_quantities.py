"""Parsing of numbers with units and regional separators."""

from __future__ import annotations

from collections.abc import Mapping
from decimal import Decimal

import pytest

from parti_common.text.quantities import (
    BYTES,
    MILLISECONDS,
    SECONDS,
    AmbiguousNumberError,
    read_number,
)


@pytest.mark.parametrize(
    ("text", "units", "number"),
    [
        ("1500", {}, 1500),
        ("032", {}, 32),
        ("0x10", {}, 16),
        ("\u201c7\u201d", {}, 7),
        ("1.500", SECONDS, 1.5),
        (" 10\u00a0000 ", {}, 10_000),
        ("10'000", {}, 10_000),
        ("10\u2019000", {}, 10_000),
        ("1,000,000", {}, 1_000_000),
        ("1_000", {}, 1_000),
        ("\uff11\uff12", {}, 12),
        ("\u22125", {}, -5),
        ("5 s", MILLISECONDS, 5_000),
        ("1,5\u202fs", MILLISECONDS, 1_500),
        ("1.234,5 ms", MILLISECONDS, 1234.5),
        ("1,234.5 ms", MILLISECONDS, 1234.5),
        ("0,500", SECONDS, 0.5),
        ("500ms", SECONDS, 0.5),
        ("2 Min", SECONDS, 120),
        ("1 GiB", BYTES, 1 << 30),
        ("64KiB", BYTES, 65_536),
        ("1.5 MB", BYTES, 1_500_000),
    ],
)
def test_number_notations_and_units_are_parsed(
    text: str, units: Mapping[str, int | Decimal], number: float
) -> None:
    assert read_number(text, type(number), units) == number


@pytest.mark.parametrize(
    "text", ["", "s", "soon", "5 apples", "1 2", "1.2.3", "1e3", "1.5", "5 s", "--5"]
)
def test_text_that_is_not_an_integer_yields_none(text: str) -> None:
    assert read_number(text, int) is None


@pytest.mark.parametrize("text", ["1,000", "1.000", "12,500 s"])
def test_ambiguous_separators_are_refused(text: str) -> None:
    with pytest.raises(AmbiguousNumberError, match=r"may mean 1\d*0 or 1"):
        read_number(text, int, SECONDS)
