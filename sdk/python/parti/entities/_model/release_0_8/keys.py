"""Gives one type to a key wherever it occurs, if release 0.8 took its annotation for `Any`.

That release saved the `UUID` of a JSON caller as a text, which no `UUID` finds. A text or number
that stands for such a class is its raw form. A conversion includes arguments and the values beside
the keys, because a program looks rows up with them. `typed_keys.py` decides when one is needed.
"""

import contextlib
import copy
import functools
from collections import Counter, abc, deque
from collections.abc import Callable, Iterable
from operator import is_
from types import GenericAlias, NoneType
from typing import Any, Final

from parti.entities._model.release_0_8.lenient import Lenient
from parti.entities._model.values import records
from parti.entities._model.values.annotations import as_release_0_8
from parti.entities._model.values.codec import Codec
from parti.entities._model.values.conform import matching, refill
from parti.entities._model.values.decoding import Reader
from parti.entities._model.values.hints import (
    Option,
    cached,
    entry_hints,
    generic_parts,
    item_hints,
    options,
)
from parti.entities._model.values.ordinary import check_of
from parti.entities._model.values.plain import to_json

_SEQUENCES: Final = (list, tuple, set, frozenset, deque)
_ordinary_check: Final = cached(lambda hint: check_of([hint]))


def hidden_key_classes(codecs: Iterable[Codec]) -> frozenset[type]:
    """Return the classes in dicts' keys and sets' members that release 0.8 did not see."""
    found: set[type] = set()
    for codec in (x for x in codecs if isinstance(x, Lenient)):
        with as_release_0_8():
            seen = _key_classes(codec.older.hint)
        found.update(_key_classes(codec.hint) - seen)
    return frozenset(found - {str, object, NoneType, *_SEQUENCES})


def may_have_raw_forms(value: Any, codec: Codec) -> bool:
    """Return False if a quick check proves that all parts of a value have their annotated type."""
    is_ordinary = _ordinary_check(codec.hint)
    return isinstance(codec, Lenient) and not (is_ordinary and is_ordinary((value,)))


def converted_entries(
    entries: list[Any], codec: Codec, classes: Callable[[], frozenset[type]]
) -> list[Any]:
    """Return a log's entries with converted keys. Calling `classes` may survey the state."""
    if not isinstance(codec, Lenient) or all(map(codec.is_plain, entries)):
        return entries
    conversion = KeyConversion(classes())
    return [conversion.convert(x, codec) for x in entries]


class KeyConversion:
    """One conversion to the classes of keys. It changes mutable objects in place."""

    def __init__(self, classes: frozenset[type]) -> None:
        self._classes = classes
        self._undo: list[Callable[[], None]] = []
        self.has_doubles = False  # a dict has a key in two forms, and keeps both rows

    @property
    def has_edited(self) -> bool:
        """Whether an object was changed in place."""
        return bool(self._undo)

    def convert(self, value: Any, codec: Codec) -> Any:
        """Return a field, an entry or an argument with its keys converted."""
        return self._typed(value, codec.hint) if may_have_raw_forms(value, codec) else value

    def undo(self) -> None:
        """Restore the objects that were changed in place."""
        while self._undo:
            self._undo.pop()()

    def _typed(self, value: Any, hint: Any, *, is_key: bool = False) -> Any:
        if type(value) in (str, int, float):
            if type(value) is hint or matching(value, hint):
                return value
            has_key_class = any(x.cls in self._classes for x in options(hint))
            return _as_argument(value, hint) if has_key_class else value
        if self._classes.isdisjoint(classes_within(hint)):
            return value
        if option := matching(value, hint) or _intended(value, hint):
            if isinstance(value, dict):
                self._mapping(value, option)
            elif isinstance(value, _SEQUENCES):
                return self._sequence(value, option, is_key=is_key or isinstance(value, abc.Set))
            elif records.fields(option.cls):
                return self._record(value, option, is_key=is_key)
        return value

    def _mapping(self, mapping: dict[Any, Any], option: Option) -> None:
        key_hint, hint, named = entry_hints(option)
        if declared := records.fields(option.cls):
            named = {x.key: records.field_hints(option)[name] for name, x in declared.items()}
        entries: dict[Any, Any] = {}
        for key, row in mapping.items():
            typed = self._typed(key, key_hint, is_key=True)
            if typed is not key and typed != key and (typed in mapping or typed in entries):
                typed, self.has_doubles = key, True
            entries[typed] = self._typed(row, named.get(key, hint))
        if not all(map(is_, [*entries, *entries.values()], [*mapping, *mapping.values()])):
            self._undo.append(functools.partial(refill, mapping, {**mapping}))
            refill(mapping, entries)

    def _sequence(self, sequence: Any, option: Option, *, is_key: bool) -> Any:
        pairs = zip(sequence, item_hints(option), strict=False)
        items = [self._typed(item, hint, is_key=is_key) for item, hint in pairs]
        if all(map(is_, items, sequence)):
            return sequence
        if not isinstance(sequence, tuple | frozenset):
            self._undo.append(functools.partial(refill, sequence, [*sequence]))
        return refill(sequence, items)

    def _record(self, record: Any, option: Option, *, is_key: bool) -> Any:
        if getattr(record, "model_config", {}).get("use_enum_values"):
            return record
        for name in records.fields(option.cls) or ():
            part = getattr(record, name)
            typed = self._typed(part, records.field_hints(option)[name], is_key=is_key)
            if typed is not part:
                if is_key:  # its hash must not change while a dict or set holds it
                    record = copy.copy(record)
                else:
                    self._undo.append(functools.partial(records.assign, record, name, part))
                records.assign(record, name, typed)
        return record


class KeySurvey(KeyConversion):
    """Notes the forms that a conversion would find in a field or in arguments, and changes none."""

    def __init__(self, classes: frozenset[type], *, of_arguments: bool = False) -> None:
        super().__init__(classes)
        self.typed: set[Any] = set()
        self.raw: set[Any] = set()  # as they would be after a conversion
        self.typed_keys: set[type] = set()  # the classes of those values that are keys
        self.raw_keys: set[type] = set()
        self._of_arguments = of_arguments  # they count as keys, except within records
        self._within: object = None  # the innermost record

    def convert(self, value: Any, codec: Codec) -> Any:
        """Note the forms in a value, and return it."""
        return self._typed(value, codec.hint) if isinstance(codec, Lenient) else value

    def _typed(self, value: Any, hint: Any, *, is_key: bool = False) -> Any:
        within = self._within
        if _has_record(hint):
            self._within = value
        typed = super()._typed(value, hint, is_key=is_key)
        self._within, cls = within, type(typed)
        if cls in self._classes and cls in classes_within(hint) and not records.fields(cls):
            with contextlib.suppress(TypeError, ArithmeticError):  # a signalling NaN has no hash
                self._note(value, typed, is_key=is_key)
        return value

    def _note(self, value: Any, typed: Any, *, is_key: bool) -> None:
        # An object's attribute and a number had their type in release 0.8, too, beside raw keys.
        was_typed = type(value) in (int, float) or not isinstance(self._within, dict | None)
        if typed is not value and typed != value:
            values, classes = self.raw, self.raw_keys
        elif typed is value and (is_key or not was_typed):
            values, classes = self.typed, self.typed_keys
        else:
            return
        values.add(typed)
        if is_key or (self._of_arguments and self._within is None):
            classes.add(type(typed))


def _as_argument(value: Any, hint: Any) -> Any:
    """Return what JSON gives for a value, or for a key, where even a number is a text."""
    of_values, of_keys = _readers(hint)
    with contextlib.suppress(Exception):  # the application's class may raise anything
        return of_values.read_json(to_json(value))
    with contextlib.suppress(Exception):
        if type(value) is str:
            return next(iter(of_keys.read_json(to_json({value: None}))))
    return value


def _intended(value: Any, hint: Any) -> Option | None:
    """Return the only member of an annotation that a kept dict, sequence or model stands for."""
    if isinstance(value, dict):
        found = [x for x in options(hint) if issubclass(x.cls, dict) or records.fields(x.cls)]
    elif isinstance(value, _SEQUENCES):
        found = [x for x in options(hint) if issubclass(x.cls, (*_SEQUENCES, abc.Set))]
    else:
        found = [x for x in options(hint) if isinstance(value, generic_parts(x.cls)[0])]
    return found[0] if len(found) == 1 else None


@cached
def _readers(hint: Any) -> tuple[Reader, Reader]:
    return Reader(hint), Reader(GenericAlias(dict, (hint, None)))


@cached
def _has_record(hint: Any) -> bool:
    return any(
        records.fields(x.cls) or (x.cls is dict and entry_hints(x)[2]) for x in options(hint)
    )


@cached
def classes_within(hint: Any) -> frozenset[type]:
    """Return the classes in all parts of an annotation, also within records."""
    return frozenset(x.cls for _, choices in records.places(hint) for x in choices)


def _key_classes(hint: Any) -> Counter[type]:
    parts = (x for _, choices in records.places(hint) for x in choices if x.args)
    keyed = (x for x in parts if issubclass(x.cls, abc.Mapping | abc.Set))
    return Counter(cls for x in keyed for cls in classes_within(entry_hints(x)[0]))
