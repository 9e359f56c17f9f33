"""Conversion of values to their annotated types, such as a tuple in a `list[int]` field.

Only parts that are not instances of their annotation are converted. Mutable objects are changed in
place, so that an entity's private references to them stay valid.
"""

import contextlib
import copy
from collections import deque
from collections.abc import Collection, Iterable, Iterator
from enum import Enum
from itertools import chain, islice, repeat
from operator import attrgetter, is_
from typing import Any, Final

from msgspec import ValidationError

from parti.entities._model.values import compare, records, unknown
from parti.entities._model.values.annotations import AS_0_8, as_release_0_8
from parti.entities._model.values.compare import (
    CONTAINERS,
    DICTS,
    FROZEN_DICTS,
    Column,
    by_class,
    is_mutable,
    reachable,
)
from parti.entities._model.values.decoding import SAVED, build
from parti.entities._model.values.hints import (
    ANYTHING,
    Option,
    entry_hints,
    generic_parts,
    item_hints,
    members,
    options,
)
from parti.entities._model.values.plain import pack, unpack
from parti.entities._model.values.scalars import as_builtin, base_of, is_numpy
from parti.entities._model.values.sentinels import SentinelClass, is_sentinel

_BULK_ITEMS_MAX: Final = 128  # if one of these needs a conversion, each is looked at
_NEVER: Final[Iterator[bool]] = repeat(False)
_flat: Final = chain.from_iterable


class MaskedSecretError(TypeError):
    """A secret is not as annotated, and its plain form lacks its content."""


class _TypeChangeError(ValidationError):
    """A value would have to change its type, which this attempt forbids."""


class Conformer:
    """Converts values to their annotated types, and copies mutable objects that occur twice.

    With `to_builtins`, other libraries' scalars and arrays become built-in values, unless the
    annotation names their class. With `keep_classes`, a record never becomes one of another class.
    """

    def __init__(
        self, *, may_drop: bool = False, to_builtins: bool = False, keep_classes: bool = False
    ) -> None:
        self._keep_classes = keep_classes
        self._keep_types = False
        self._to_builtins = to_builtins
        self.converted = ""  # describes a conversion whose result is not equal to the original
        self.has_copied = False  # an object occurred twice
        self.has_kept = False  # `lenient.py` has left a part that is not as annotated
        self._may_drop = may_drop
        self._seen: dict[int, object] = {}

    def attempt(self, value: Any, hint: Any, *, keep_types: bool = False) -> Any:
        """Like `conform`, but another attempt may follow a failure.

        With `keep_types`, it fails where the result of a conversion would not equal its input.
        """
        known, self._keep_types = len(self._seen), keep_types
        try:
            return self.conform(value, hint)
        except Exception:
            while len(self._seen) > known:  # the next attempt must not copy these objects
                self._seen.popitem()
            raise

    def conform(self, value: Any, hint: Any) -> Any:
        """Return the value as annotated; raise ValidationError if it cannot be converted."""
        if self._to_builtins:
            value = builtin_for(value, hint)
        option = matching(value, hint)
        if option is None:
            return self._converted(value, hint)
        is_record = records.fields(type(value)) is not None
        if is_record or is_mutable(value):
            # A frozen record is copied too if it holds a mutable object.
            if id(value) in self._seen and any(map(is_mutable, reachable([value]).values())):
                value, self.has_copied = copy.deepcopy(value), True
            self._seen[id(value)] = value
        if is_record:
            self._record(value, option)
        elif isinstance(value, DICTS):
            return self._mapping(value, option)
        elif isinstance(value, list | tuple | set | frozenset | deque):
            return self._sequence(value, option)
        return value

    def needs_no_conversion(self, values: Column, hint: Any) -> bool:
        """Return whether `conform` would certainly change nothing; then note the values as seen.

        It follows the steps of `conform` for whole columns of values, which is many times faster.
        """
        found: dict[int, object] = {}
        with contextlib.suppress(Exception):  # `conform` reports it
            if self._are_annotated([(values, hint)], found):
                self._seen |= found
                return True
        return False

    def _are_annotated(self, pending: list[tuple[Column, Any]], found: dict[int, object]) -> bool:
        while pending:
            column, hint = pending.pop()
            for some in by_class(column):
                cls, option = type(some[0]), matching(some[0], hint)
                if option is None or isinstance(option.cls, SentinelClass):
                    return False  # the other sentinels of the column may not be annotated
                if self._to_builtins and _may_become_builtin(some):
                    return False
                # A cycle may consist of tuples and frozen records alone.
                if is_mutable(some[0]) or records.fields(cls) is not None:
                    ids, count = dict(zip(map(id, some), some, strict=True)), len(found)
                    found |= ids
                    if len(found) < count + len(some) or not self._seen.keys().isdisjoint(ids):
                        return False
                if cls is option.cls or AS_0_8.get() or records.fields(cls) is None:
                    pending += _columns(some, option)
                    continue
                with as_release_0_8():  # as in `_record`
                    if not self._are_annotated([*_columns(some, option)], found):
                        return False
        return True

    def _are_unchanged(self, values: Collection[Any], hint: Any) -> Iterator[bool]:
        """Yield for each value whether it is known to need no conversion."""
        rest = iter(values)
        while chunk := [*islice(rest, _BULK_ITEMS_MAX)]:
            yield from repeat(self.needs_no_conversion(chunk, hint), len(chunk))

    def _converted(self, value: Any, hint: Any) -> Any:
        if is_sentinel(value):
            return _namesake(value, hint)
        # Release 0.8 may have kept a bare generic model, or have turned its records into dicts.
        is_bare = generic_parts(type(value))[0] is type(value)
        may_change = AS_0_8.get() or (not is_bare if self._keep_types else self._keep_classes)
        if may_change and (model := _with_arguments(value, hint)) is not None:
            return model
        plain = unpack(pack(value))
        if isinstance(value, list | tuple | set | frozenset | deque):
            # Convert only the container's type; its items keep their types.
            result = SAVED.build(list(value), hint)
        else:
            result = _with_own_entries(build(plain, hint), value, hint)
        # Converting to a set may drop duplicate items, which is not an error.
        may_drop = self._may_drop or isinstance(result, set | frozenset)
        if not may_drop and (lost := unknown.paths(plain, unpack(pack(result)))):
            raise ValidationError(f"`{type(result).__name__}` has no place for `{lost[0]}`")
        is_record = records.fields(type(value)) is not None
        if self._keep_classes and is_record and records.fields(type(result)) is not None:
            raise ValidationError(f"it has a `{type(value).__name__}`, which the annotation lacks")
        if is_record or result != value:  # pydantic's `==` ignores a generic model's arguments
            check_secrets(value, result)
            if self._keep_types:
                raise _TypeChangeError(f"it has a `{type(value).__name__}`")
            self.converted = f"{type(value).__name__} to {type(result).__name__}"
        return result

    def _record(self, record: Any, option: Option) -> None:
        cls = type(record)
        if cls is not option.cls and not AS_0_8.get():
            # No annotation names this class, so `lenient.py` does not know how it is spelled.
            with contextlib.suppress(ValidationError), as_release_0_8():
                return self._record(record, option)
        model = records.is_model(cls)
        by_value = model and cls.model_config.get("use_enum_values")
        for name, hint in _field_hints(cls, option).items():
            value = getattr(record, name)
            try:
                result = self.conform(value, hint)
            except (ValidationError, TypeError) as error:
                if by_value or (model and type(error) is not _TypeChangeError):
                    continue  # pydantic has its own types and rules, and has checked the value
                raise
            if result is not value and not (by_value and isinstance(result, Enum)):
                records.assign(record, name, result)
        if model and self._to_builtins and record.model_extra:
            self._mapping(record.model_extra, ANYTHING)
        return None

    def _mapping(self, mapping: dict[Any, Any], option: Option) -> Any:
        key_hint, hint, named = entry_hints(option)
        keys = values = _NEVER
        if len(mapping) >= compare.COLUMN_ITEMS_MIN and not named:
            keys = self._are_unchanged(mapping, key_hint)
            values = self._are_unchanged(mapping.values(), hint)
        entries = {
            (key if next(keys) else self.conform(key, key_hint)): (
                value if next(values) else self.conform(value, named.get(key, hint))
            )
            for key, value in mapping.items()
        }
        if len(entries) < len(mapping):
            raise ValidationError("two keys are equal after conversion to the annotated type")
        if all(map(is_, [*entries, *entries.values()], [*mapping, *mapping.values()])):
            return mapping
        return refill(mapping, entries)

    def _sequence(self, sequence: Any, option: Option) -> Any:
        hints, known = item_hints(option), _NEVER
        if len(sequence) >= compare.COLUMN_ITEMS_MIN and isinstance(hints, repeat):
            known = self._are_unchanged(sequence, next(hints))
        parts = zip(sequence, hints, known, strict=False)
        items = [x if is_known else self.conform(x, hint) for x, hint, is_known in parts]
        return sequence if all(map(is_, items, sequence)) else refill(sequence, items)


def has_annotated_types(value: Any, hint: Any) -> bool:
    """Return whether `conform` would at most copy the objects that occur twice in a value."""
    pending = [([value], hint)]
    seen: dict[int, dict[int, Any]] = {}  # by the id of an annotation, the objects that have it
    for column, inner in pending:
        known = seen.setdefault(id(inner), {})
        new = {id(x): x for x in column if id(x) not in known}
        known |= new
        for some in by_class([*new.values()]):
            if (option := matching(some[0], inner)) is None:
                return False
            pending += _columns(some, option)
    return True


def _namesake(sentinel: Any, hint: Any) -> Any:
    """Return the annotated sentinel with the name of another, such as a previous version's."""
    for option in options(hint):
        if isinstance(option.cls, SentinelClass) and option.cls.__name__ == sentinel.__name__:
            return option.cls.sentinel
    raise ValidationError(f"it has the sentinel `{sentinel.__name__}`, which the annotation lacks")


def _with_own_entries(decoded: Any, value: Any, hint: Any) -> Any:
    """Return a dict that has only changed its class, with the entries that needed no conversion.

    Their decoded copies lack time zones and subclasses.
    """
    are_dicts = isinstance(decoded, DICTS) and isinstance(value, DICTS)
    if not are_dicts or len(decoded) != len(value) or not (option := matching(decoded, hint)):
        return decoded
    key_hint, item_hint, named = entry_hints(option)
    entries = {}
    for (key, item), (new_key, new_item) in zip(value.items(), decoded.items(), strict=True):
        fits = has_annotated_types(item, named.get(key, item_hint))
        entries[key if has_annotated_types(key, key_hint) else new_key] = item if fits else new_item
    return refill(decoded, entries)


def _columns(values: Column, option: Option) -> Iterable[tuple[Column, Any]]:
    """Return the parts of values of one class, in columns that each have one annotation."""
    cls = type(values[0])
    if records.fields(cls) is not None:
        return [([*map(attrgetter(x), values)], y) for x, y in _field_hints(cls, option).items()]
    if not issubclass(cls, CONTAINERS):
        return ()
    if issubclass(cls, DICTS):
        key_hint, hint, named = entry_hints(option)
        keys = [*_flat(values)]
        if not named:
            return (keys, key_hint), ([*_flat(map(cls.values, values))], hint)
        parts = (([x[y] for x in values if y in x], named.get(y, hint)) for y in {*keys})
        return (keys, key_hint), *parts
    if isinstance(hints := item_hints(option), repeat):
        return [([*_flat(values)], next(hints))]
    return zip(map(list, zip(*values, strict=True)), hints, strict=False)


def _field_hints(cls: type, option: Option) -> dict[str, Any]:
    generic = members(option.hint) if option.args and not records.is_model(cls) else {}
    return {name: generic.get(name, x.hint) for name, x in (records.fields(cls) or {}).items()}


def _may_become_builtin(values: Column) -> bool:
    """Return whether values of one class are another library's, or models with extra fields."""
    cls = type(values[0])
    if records.is_model(cls):
        return any(x.model_extra for x in values)
    return bool(base_of(cls)) or is_numpy(values[0])


def refill(container: Any, content: Any) -> Any:
    """Return a container with other content. A mutable one is changed in place."""
    if issubclass(type(container), (tuple, frozenset, *FROZEN_DICTS)):
        return getattr(container, "_make", type(container))(content)
    container.clear()
    if isinstance(container, dict):
        for key, value in content.items():
            container[key] = value  # `Counter.update` would add
    else:
        (container.update if isinstance(container, set) else container.extend)(content)
    return container


def builtin_for(value: Any, hint: Any) -> Any:
    """Return another library's scalar or array as a built-in, unless the annotation names it."""
    classes = [option.cls for option in options(hint)]
    if is_numpy(value) and value.ndim:
        return value if object in classes or type(value) in classes else value.tolist()
    is_named = any(base_of(cls) and isinstance(value, cls) for cls in classes)
    return value if is_named else as_builtin(value)


def check_secrets(value: Any, converted: Any) -> None:
    """Raise MaskedSecretError if a conversion has replaced a secret by its mask."""
    before, after = (
        [part for part in reachable([one]).values() if hasattr(part, "get_secret_value")]
        for one in (value, converted)
    )
    if lost := [secret for secret in before if secret not in after]:
        name = type(lost[0]).__name__
        raise MaskedSecretError(f"converting it to its annotation would mask a {name}")


def _with_arguments(value: Any, hint: Any) -> Any:
    """Return a copy of a generic model with the annotated arguments, or None unless it fits."""
    origin = generic_parts(type(value))[0]
    if not records.is_model(origin):
        return None
    for option in options(hint):
        if generic_parts(option.cls)[0] is origin:
            object.__setattr__(model := copy.copy(value), "__class__", option.cls)
            with contextlib.suppress(ValidationError, TypeError):
                for name, field in (records.fields(option.cls) or {}).items():
                    part = Conformer().attempt(getattr(value, name), field.hint, keep_types=True)
                    records.assign(model, name, part)
                return model
    return None


def matching(value: object, hint: Any) -> Option | None:
    """Return the member of the annotation of which the value is an instance, if there is one."""
    matches = [option for option in options(hint) if isinstance(value, option.cls)]
    if len(matches) > 1 and not all(records.fields(x.cls) and not x.args for x in matches):
        # Several union members match, as in `list[int] | list[str]`, so leave the items
        # unconverted.
        return Option(object, (), Any)
    return matches[0] if matches else None
