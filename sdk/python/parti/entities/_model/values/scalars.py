"""Scalars of other libraries: subclasses of built-in types, NumPy's numbers, and value types."""

from collections.abc import Callable
from datetime import date, datetime
from decimal import Decimal
from enum import Enum
from typing import Any, Final
from uuid import UUID

_VALUE_PACKAGES: Final = {
    *("fractions", "ipaddress", "pathlib", "zoneinfo"),
    *("pydantic", "pydantic_core"),
}
# Each function ignores the conversions that a subclass may define, such as a masking `__str__`.
_TO_BASE: Final[dict[type, Callable[[Any], Any]]] = {
    str: str.__str__,
    int: int.__int__,
    float: float.__float__,
    bytes: bytes.__bytes__,
    Decimal: Decimal,
    UUID: lambda value: UUID(int=value.int),
    datetime: lambda value: datetime.combine(datetime.date(value), datetime.timetz(value)),
    date: lambda value: date(value.year, value.month, value.day),
}
_BASES: Final = tuple(_TO_BASE)


def base_of(cls: Any) -> Any:
    """Return the scalar type of which a class is a subclass, or None. Enums have no base here."""
    if not issubclass(cls, _BASES) or cls in _TO_BASE or issubclass(cls, bool | Enum):
        return None
    return next(base for base in _BASES if issubclass(cls, base))


def is_numpy(value: object) -> bool:
    """Return whether a value is a NumPy scalar or array, without importing NumPy."""
    return type(value).__module__ == "numpy" and hasattr(value, "tolist")


def as_builtin(value: Any) -> Any:
    """Return the built-in value that equals a scalar of another library; others are unchanged.

    Raises TypeError if the built-in value would lack something that the given one has.
    """
    cls = type(value)
    if base := base_of(cls):
        result = _TO_BASE[base](value)
    elif is_numpy(value) and value.ndim == 0 and value.dtype.kind in "biuf" and value.itemsize <= 8:
        result = value.item()
    else:
        return value
    is_nan = result != result  # noqa: PLR0124
    if getattr(value, "__dict__", None) or not (is_nan or result == value):
        name = type(result).__name__
        raise TypeError(f"a value of type {cls.__name__} is more than a {name}: convert it")
    return result


def is_value_type(cls: Any) -> bool:
    """Return whether the class is a library's type that can be created from its `str`."""
    in_package = cls.__module__.partition(".")[0] in _VALUE_PACKAGES
    is_text = in_package and cls.__str__ is not object.__str__ and not hasattr(cls, "__next__")
    return cls is complex or is_text
