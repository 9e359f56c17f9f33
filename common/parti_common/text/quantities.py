"""Parse numbers with units and regional separators: `5 s`, `1.5 GiB`, `10 000`, `0,5`.

One rule holds for flags, settings and files. A Python literal of the expected type means what it
means in Python, so `1.500` is 1.5 where a fraction is expected. In any other text, a single `.` or
`,` before exactly three digits is refused, because it may separate thousands or decimals.
"""

from __future__ import annotations

import re
import unicodedata
from collections.abc import Mapping
from contextlib import suppress
from decimal import Decimal
from typing import Final, TypeVar

from parti_common.text.user_input import bare

_Number = TypeVar("_Number", int, float)

MILLISECONDS: Final[Mapping[str, int | Decimal]] = {
    "ms": 1,
    **dict.fromkeys(("s", "sec", "second", "seconds"), 1_000),
    **dict.fromkeys(("m", "min", "minute", "minutes"), 60_000),
    **dict.fromkeys(("h", "hour", "hours"), 3_600_000),
    **dict.fromkeys(("d", "day", "days"), 86_400_000),
}
SECONDS: Final[Mapping[str, int | Decimal]] = {
    unit: Decimal(factor) / 1_000 for unit, factor in MILLISECONDS.items()
}
BYTES: Final[Mapping[str, int | Decimal]] = {
    **dict.fromkeys(("b", "byte", "bytes"), 1),
    **{letter + end: 1000**power for power, letter in enumerate("kmg", 1) for end in ("", "b")},
    **{letter + end: 1024**power for power, letter in enumerate("kmg", 1) for end in ("i", "ib")},
}

_QUANTITY = re.compile(r"([+-]?)(\d(?:[\d .,'_]*\d)?)\s*([a-z]*)")
_GROUPED = re.compile(r"[1-9]\d{0,2}(?:([ ,.'])\d{3})(?:\1\d{3})*")
_POINT_AND_GROUPS = re.compile(r"(\d{1,3}(?:,\d{3})+)\.(\d+)|(\d{1,3}(?:\.\d{3})+),(\d+)")
_SIMPLE = re.compile(r"(\d+)(?:[.,](\d+))?")
# A leading zero rules out thousands: 0,500 is a half.
_AMBIGUOUS = re.compile(r"[1-9]\d{0,2}[.,]\d{3}")
_TO_ASCII = str.maketrans({"\u2212": "-", "\u2019": "'"})  # typeset minus and apostrophe


class AmbiguousNumberError(ValueError):
    """The text could mean two numbers. The message is meant to follow the setting's name."""


def read_number(
    text: str, kind: type[_Number], units: Mapping[str, int | Decimal] | None = None
) -> _Number | None:
    """Parse an int or a float, converted to the unit whose factor in `units` is 1.

    Return None if the text is not a number of that kind. Raises AmbiguousNumberError.
    """
    text = bare(text)
    with suppress(ValueError):
        prefixed = text.lower().lstrip("+").startswith(("0x", "0b"))
        return kind(int(text, 0) if prefixed else text)
    number = _quantity(text, units or {})
    if number is None or (kind is int and number != int(number)):
        return None
    return kind(number)


def _quantity(text: str, units: Mapping[str, int | Decimal]) -> Decimal | None:
    plain = unicodedata.normalize("NFKC", text).translate(_TO_ASCII).strip().lower()
    found = _QUANTITY.fullmatch(plain)
    if found is None or (found[3] and found[3] not in units):
        return None
    number = _number(found[2], text)
    if number is None:
        return None
    return (-number if found[1] == "-" else number) * units.get(found[3], 1)


def _number(digits: str, text: str) -> Decimal | None:
    if _AMBIGUOUS.fullmatch(digits):
        whole = re.sub(r"\D", "", digits)
        small = digits.replace(",", ".").rstrip("0").rstrip(".")
        raise AmbiguousNumberError(
            f"may mean {whole} or {small}: write one of these instead of {text!r}"
        )
    if _GROUPED.fullmatch(digits):
        return Decimal(re.sub(r"\D", "", digits))
    both = _POINT_AND_GROUPS.fullmatch(digits)
    if both is not None:
        groups, fraction = (both[1], both[2]) if both[1] else (both[3], both[4])
        return Decimal(re.sub(r"\D", "", groups) + f".{fraction}")
    simple = _SIMPLE.fullmatch(digits.replace("_", ""))
    return Decimal(f"{simple[1]}.{simple[2] or 0}") if simple is not None else None
