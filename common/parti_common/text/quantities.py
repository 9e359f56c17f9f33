"""Numbers as people write them: `5 s`, `1.5 GiB`, `10 000`, `0,5`.

What may mean two numbers is refused: `1,000` is a thousand to some and one to others.
"""

from __future__ import annotations

import re
import unicodedata
from collections.abc import Mapping
from decimal import Decimal
from typing import Final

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
# Nobody puts a thousand like this: 0,500 is a half.
_AMBIGUOUS = re.compile(r"[1-9]\d{0,2}[.,]\d{3}")
_SAME = str.maketrans({"\u2212": "-", "\u2019": "'"})  # what typesetting makes of them


class UnclearNumberError(ValueError):
    """The words say what is wrong, and follow "<setting> "."""


def read_quantity(text: str, units: Mapping[str, int | Decimal]) -> Decimal | None:
    """The number, in the unit whose factor is 1; None if it is none. Raises UnclearNumberError."""
    plain = unicodedata.normalize("NFKC", text).translate(_SAME).strip().lower()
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
        raise UnclearNumberError(f"may mean {whole} or {small}, as it is written: {text!r}")
    if _GROUPED.fullmatch(digits):
        return Decimal(re.sub(r"\D", "", digits))
    both = _POINT_AND_GROUPS.fullmatch(digits)
    if both is not None:
        groups, fraction = (both[1], both[2]) if both[1] else (both[3], both[4])
        return Decimal(re.sub(r"\D", "", groups) + f".{fraction}")
    simple = _SIMPLE.fullmatch(digits.replace("_", ""))
    return Decimal(f"{simple[1]}.{simple[2] or 0}") if simple is not None else None
