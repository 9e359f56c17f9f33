"""Reads JSON as built-in values, and lets the annotation decide where JSON is ambiguous.

A number for a `Decimal` keeps all its digits. `null` for a list, a dict or bytes is the empty
value, because Go writes a slice or map that was never assigned in that way.
"""

from collections.abc import Collection, Mapping
from decimal import Decimal
from typing import Any, Final

import msgspec
from msgspec import Raw

from parti.entities._model.values import records
from parti.entities._model.values.hints import Option, entry_hints, item_hints, options


class _Number(str):
    """The text of a JSON number that has a fraction or an exponent."""

    __slots__ = ()


_decode: Final = msgspec.json.Decoder(float_hook=_Number).decode


def from_json(data: bytes | Raw, hint: Any) -> Any:
    """Return the built-in values of JSON, from which the annotated value can be built."""
    return _guided(_decode(data), [*options(hint)])


def has_rounded_number(data: bytes | Raw) -> bool:
    """Return whether JSON has a number with more digits than a float holds."""
    numbers: list[str] = []
    msgspec.json.Decoder(float_hook=numbers.append).decode(data)
    return any(Decimal(text) != Decimal(repr(float(text))) for text in numbers)


def _guided(raw: Any, choices: list[Option]) -> Any:
    if type(raw) is _Number:
        classes = {option.cls for option in choices}
        exact = Decimal in classes and classes.isdisjoint((float, object))
        return str(raw) if exact else msgspec.json.decode(str(raw))  # which refuses an overflow
    if type(raw) is dict:
        return {key: _guided(item, _of_entry(key, choices)) for key, item in raw.items()}
    if type(raw) is list:
        hints = [iter(item_hints(option)) for option in choices if option.args or _is_list(option)]
        return [_guided(x, [one for hint in hints for one in options(next(hint))]) for x in raw]
    return _empty(choices[0]) if raw is None and len(choices) == 1 else raw


def _of_entry(key: str, choices: list[Option]) -> list[Option]:
    hints: list[Any] = []
    for option in choices:
        if (declared := records.fields(option.cls)) is not None:
            names = (name for name, field in declared.items() if key in (name, field.key))
            hints += (records.field_hints(option)[name] for name in names)
        elif issubclass(option.cls, Mapping):
            _, hint, named = entry_hints(option)
            hints.append(named.get(key, hint))
    return [option for hint in hints for option in options(hint)]


def _is_list(option: Option) -> bool:
    return issubclass(option.cls, Collection) and not issubclass(option.cls, str | bytes | Mapping)


def _empty(option: Option) -> Any:
    if option.cls in (bytes, bytearray):
        return ""
    if issubclass(option.cls, Mapping):
        return {}
    return [] if _is_list(option) and records.fields(option.cls) is None else None
