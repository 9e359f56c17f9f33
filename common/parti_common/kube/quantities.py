"""Parse Kubernetes quantities (`500m`, `1Gi`, `1e3`) to compare and check them. Pure."""

import re
from collections.abc import Iterator, Mapping
from fractions import Fraction

# The names of the fields that hold a map of quantities, and of those that hold one quantity.
QUANTITY_MAPS = frozenset({"limits", "overhead", "requests"})
QUANTITIES = frozenset({"divisor", "sizeLimit"})

_UNITS = {
    "n": Fraction(1, 10**9),
    "u": Fraction(1, 10**6),
    "m": Fraction(1, 1_000),
    "": Fraction(1),
    **{unit: Fraction(1_000**power) for power, unit in enumerate("kMGTPE", start=1)},
    **{f"{unit}i": Fraction(1_024**power) for power, unit in enumerate("KMGTPE", start=1)},
}
_QUANTITY = re.compile(
    r"([+-]?(?:\d{1,30}\.?\d{0,30}|\.\d{1,30}))(?:[eE]([+-]?\d{1,2})|([KMGTPE]i|[numkMGTPE]?))"
)
_SIZE = re.compile(r"(\d+(?:\.\d+)?)\s*([KMGTPE])i?B?", re.IGNORECASE)


def amount(quantity: object) -> Fraction | None:
    """Return the exact value of a quantity, or None if it is not a valid quantity."""
    found = _QUANTITY.fullmatch(str(quantity))
    if found is None:
        return None
    number, exponent, unit = found.groups()
    return Fraction(number) * (Fraction(10) ** int(exponent) if exponent else _UNITS[unit])


def misspelt_quantities(value: object, path: str) -> Iterator[str]:
    """Yield the field, the value and a valid spelling of each invalid quantity below `path`."""
    name = path.rpartition(".")[2]
    if isinstance(value, Mapping):
        for key, inner in value.items():
            if name in QUANTITY_MAPS:
                yield from _misspelt(f"{path}.{key}", inner)
            else:
                yield from misspelt_quantities(inner, f"{path}.{key}")
    elif isinstance(value, list):
        for at, inner in enumerate(value):
            yield from misspelt_quantities(inner, f"{path}[{at}]")
    elif name in QUANTITIES:
        yield from _misspelt(path, value)


def _misspelt(path: str, value: object) -> Iterator[str]:
    text = str(value).strip()
    if value is not None and amount(text) is None:
        size = None if path.endswith(".cpu") else _SIZE.fullmatch(text)
        valid = f"{size[1]}{size[2].upper()}i" if size else "0.5, 500m or 1Gi"
        yield f"{path} must be a quantity such as {valid}, not {value!r}"
