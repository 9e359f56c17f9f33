"""Parsing of numbers with units."""

from collections.abc import Mapping
from decimal import Decimal

import pytest
from hypothesis import given
from hypothesis import strategies as st

from parti_common.text.quantities import (
    BYTES,
    MILLISECONDS,
    SECONDS,
    duration_ms,
    read_number,
)


@pytest.mark.parametrize(
    ("text", "units", "number"),
    [
        ("1500", {}, 1500),
        ("032", {}, 32),
        ("1.500", SECONDS, 1.5),
        ("1_000", {}, 1_000),
        ("1200.0", {}, 1_200),
        ("0.500 s", MILLISECONDS, 500),
        ("\uff11\uff12", {}, 12),
        ("5 s", MILLISECONDS, 5_000),
        ("1.5\u202fs", MILLISECONDS, 1_500),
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


@pytest.mark.parametrize("text", ["1,000", "1.000", "1.000 s", "12,500 s", "1,5 s", "10 000"])
def test_a_separator_of_thousands_or_a_decimal_comma_is_never_guessed(text: str) -> None:
    assert read_number(text, int, MILLISECONDS) is None


@pytest.mark.parametrize(
    ("text", "expected_ms"),
    [
        ("0s", 0),
        ("1ms", 1),
        ("500ms", 500),
        ("2s", 2_000),
        ("5m", 300_000),
        ("1h30m", 5_400_000),
        ("1m1ms", 60_001),
        ("", None),
        ("5", None),
        ("1.5s", 1_500),
        ("1.500s", None),
        ("-1s", None),
        ("1 min 1 s", 61_000),
        ("s", None),
        ("1us", None),
        ("1234567890s", None),
    ],
)
def test_durations(text: str, expected_ms: int | None) -> None:
    assert duration_ms(text) == expected_ms


@pytest.mark.slow
@given(
    st.lists(
        st.tuples(st.integers(0, 999_999_999), st.sampled_from(["h", "m", "s", "ms"])), min_size=1
    )
)
def test_a_duration_is_the_sum_of_its_steps(steps: list[tuple[int, str]]) -> None:
    unit_ms = {"ms": 1, "s": 1_000, "m": 60_000, "h": 3_600_000}
    text = "".join(f"{count}{unit}" for count, unit in steps)
    assert duration_ms(text) == sum(count * unit_ms[unit] for count, unit in steps)
