"""Enforces the constraints in annotations that decoding ignores, such as pydantic's `PositiveInt`.

msgspec decodes everything outside of pydantic models, and knows only `msgspec.Meta`. The others are
checked after decoding, and only on new values, so that a value which is saved already still loads.

The fields of a pydantic dataclass are *validated*: pydantic has converted them when it constructed
the record. Only their checks are repeated here, because a turn may assign to them afterwards.
"""

import contextlib
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping
from itertools import chain, repeat, zip_longest
from types import UnionType
from typing import (
    Annotated,
    Any,
    Final,
    Literal,
    NotRequired,
    Required,
    Union,
    get_args,
    get_origin,
)

import msgspec

from parti.entities._model.values import compare, records
from parti.entities._model.values.annotations import target
from parti.entities._model.values.compare import CONTAINERS, Column, by_class, has_repeats
from parti.entities._model.values.decoding import Reader
from parti.entities._model.values.exact import descendants
from parti.entities._model.values.hints import (
    entry_hints,
    item_hints,
    members,
    options,
    per_class,
    stands_for,
)
from parti.entities._model.values.paths import refuse_too_deep
from parti.entities._model.values.rejections import REJECTIONS
from parti.entities._model.versions.described import declarations_of

# The constraints that pydantic and msgspec both have, under the same names.
_COMMON: Final = ("gt", "ge", "lt", "le", "multiple_of", "min_length", "max_length", "pattern")
_CHECKS: Final = (
    *_COMMON,
    *("max_digits", "decimal_places", "uuid_version", "path_type", "allowed_schemes", "ascii_only"),
)
_CONVERSIONS: Final = ("strip_whitespace", "to_lower", "to_upper")
_UNCHECKED_MARKERS: Final = ("Email", "Past", "Future")
_INPUT_VALIDATORS: Final = ("BeforeValidator", "PlainValidator", "WrapValidator")

_is_record: Final = per_class(records.is_record)
_flat: Final = chain.from_iterable

Rule = Callable[[Any], str]  # returns why it rejects a value, or ""


class Constraints:
    """The constraints within the annotation of one field, log or parameter.

    The object is false if there are none. `problems` names those that cannot be enforced.
    """

    def __init__(self, title: str, hint: Any, default: Any) -> None:
        self.problems: list[str] = []
        self._title = title
        self._hint = _with_default(hint, default)
        # These are keyed by an annotation's id. `_seen` keeps the annotations and so their ids.
        self._rules: dict[tuple[int, bool], Rule] = {}  # also by whether the value is validated
        self._targets: dict[int, Any] = {}
        self._seen: dict[tuple[int, bool], Any] = {}
        self._fields: dict[Any, dict[str, Any]] = {}  # by record class, or by its generic alias
        self._find(self._hint, title, validated=False)

    def __bool__(self) -> bool:
        return bool(self._rules)

    def check(self, value: Any, before: Callable[[], Any] | None = None) -> None:
        """Raise TypeError for a violation, unless the value that `before` returns has it too."""
        try:
            found = Counter(self._violations(value, self._hint, ""))
        except RecursionError:
            refuse_too_deep(value, self._title)
            raise
        if found and before is not None:
            found -= Counter(self._violations(before(), self._hint, ""))
        for place, shown, why in found:
            raise TypeError(f"{self._title} cannot have {shown:.80}{place}: {why}")

    def _find(self, hint: Any, place: str, *, validated: bool) -> None:
        if (key := (id(hint), validated)) in self._seen:
            return
        self._seen[key] = hint
        try:
            if rule := _rule(hint, validated=validated):
                self._rules[key] = rule
        except Exception as error:  # noqa: BLE001 - pydantic has no common base of its errors
            remedy = "remove it and check the value in a method, or use a pydantic model"
            self.problems.append(f"a constraint of {place} cannot be enforced ({error}): {remedy}")
        origin = get_origin(hint)
        for part in get_args(hint)[
            : 0 if origin is Literal else 1 if origin is Annotated else None
        ]:
            self._find(part, place, validated=validated)
        cls = origin or hint
        if not isinstance(cls, type):
            if hasattr(cls, "__value__"):  # an alias that contains itself
                meant = self._targets.setdefault(id(hint), target(hint))
                self._find(meant, place, validated=validated)
        elif not records.is_model(cls):
            self._find_in_fields(hint, validated=validated)
            if records.is_record(cls):
                for child in descendants(cls):
                    self._find_in_fields(child, validated=validated)

    def _find_in_fields(self, hint: Any, *, validated: bool) -> None:
        cls = get_origin(hint) or hint
        if (declared := declarations_of(cls)) and _key(hint) not in self._fields:
            filled = members(hint)
            self._fields[_key(hint)] = {
                name: _with_default(filled.get(name, one.hint), one.default)
                for name, one in declared.items()
            }
        for name, one in self._fields.get(_key(hint), {}).items():
            self._find(one, f"{cls.__name__}.{name}", validated=_validates(cls, outer=validated))

    def _violations(
        self, value: Any, hint: Any, place: str, *, validated: bool = False
    ) -> Iterator[tuple[str, str, str]]:
        """Yield the place, the value and the reason of each violation."""
        if value is None:
            return
        if (rule := self._rules.get((id(hint), validated))) and (why := rule(value)):
            yield place, repr(value), why
        origin, args = get_origin(hint), get_args(hint)
        if origin in (Annotated, Required, NotRequired):
            yield from self._violations(value, args[0], place, validated=validated)
        elif origin in (Union, UnionType):
            fitting = (x for x in args if _may_be(value, x))
            found = [[*self._violations(value, x, place, validated=validated)] for x in fitting]
            yield from found[0] if found and all(found) else ()
        elif isinstance(origin or hint, type):
            validated = _validates(type(value), outer=validated)
            if isinstance(value, CONTAINERS) and len(value) >= compare.COLUMN_ITEMS_MIN:
                with contextlib.suppress(Exception):  # the loop below raises a validator's error
                    if self._have_valid_parts([value], hint, 0, validated=validated):
                        return
            for part, inner, where in self._parts(value, hint, place):
                yield from self._violations(part, inner, where, validated=validated)
        elif id(hint) in self._targets:
            yield from self._violations(value, self._targets[id(hint)], place, validated=validated)

    def _parts(self, value: Any, hint: Any, place: str) -> Iterator[tuple[Any, Any, str]]:
        cls = get_origin(hint) or hint
        if fields := self._fields_of(type(value), hint):
            for name, inner in fields.items():
                part = value.get(name) if isinstance(value, dict) else getattr(value, name, None)
                yield part, inner, f" in {cls.__name__}.{name}"
        elif isinstance(value, Mapping) and get_args(hint):
            key_hint, item_hint, _ = entry_hints(options(hint)[0])
            for key, item in value.items():
                yield from ((key, key_hint, place), (item, item_hint, place))
        elif isinstance(value, CONTAINERS) and get_args(hint):
            yield from ((*x, place) for x in zip(value, item_hints(options(hint)[0]), strict=False))

    def _fields_of(self, cls: type, hint: Any) -> dict[str, Any] | None:
        is_subclass = cls is not (get_origin(hint) or hint) and cls in self._fields
        return self._fields.get(cls if is_subclass else _key(hint))

    def _are_valid(self, alike: Column, hint: Any, depth: int, *, validated: bool) -> bool:
        """Return whether values of one class certainly have no violation.

        It follows the steps of `_violations` for a whole column, which is many times faster.
        """
        if alike[0] is None:
            return True
        rule = self._rules.get((id(hint), validated))
        if depth > compare.COLUMN_DEPTH_MAX or (rule and any(map(rule, alike))):
            return False
        origin, inner = get_origin(hint), get_args(hint)[:1]
        if origin in (Union, UnionType):
            inner = tuple(x for x in get_args(hint) if _may_be(alike[0], x))
        elif origin not in (Annotated, Required, NotRequired):
            if isinstance(origin or hint, type):
                validated = _validates(type(alike[0]), outer=validated)
                return self._have_valid_parts(alike, hint, depth + 1, validated=validated)
            inner = (self._targets[id(hint)],) if id(hint) in self._targets else ()
        return all(self._are_valid(alike, x, depth, validated=validated) for x in inner)

    def _have_valid_parts(self, alike: Column, hint: Any, depth: int, *, validated: bool) -> bool:
        if isinstance(alike[0], (*CONTAINERS, Mapping)) and has_repeats(alike):
            return False
        return all(
            self._are_valid(some, inner, depth, validated=validated)
            for column, inner in self._columns(alike, hint)
            for some in by_class(column)
        )

    def _columns(self, alike: Column, hint: Any) -> Iterable[tuple[Column, Any]]:
        """Return the `_parts` of values of one class, in columns that each have one annotation."""
        cls: Any = type(alike[0])
        if fields := self._fields_of(cls, hint):
            read = cls.get if issubclass(cls, dict) else getattr
            return [([*map(read, alike, repeat(x), repeat(None))], y) for x, y in fields.items()]
        if not (get_args(hint) and isinstance(alike[0], (*CONTAINERS, Mapping))):
            return ()
        if issubclass(cls, Mapping):
            key_hint, item_hint, _ = entry_hints(options(hint)[0])
            return ([*_flat(alike)], key_hint), ([*_flat(map(cls.values, alike))], item_hint)
        if isinstance(hints := item_hints(options(hint)[0]), repeat):
            return [([*_flat(alike)], next(hints))]
        return zip(map(list, zip_longest(*alike)), hints, strict=False)


def _key(hint: Any) -> Any:
    """Return a class itself, and the text of a generic alias, which may not be hashable."""
    return repr(hint) if get_origin(hint) else hint


def _validates(cls: type, *, outer: bool) -> bool:
    """Return whether the parts of a value are validated. pydantic trusts a nested record."""
    return records.is_pydantic_dataclass(cls) if _is_record(cls) else outer


def _may_be(value: Any, hint: Any) -> bool:
    classes = [x.cls for x in options(hint)]
    return isinstance(value, tuple(classes)) or (type(value) is int and float in classes)


def _with_default(hint: Any, default: Any) -> Any:
    """Return an annotation with the constraints of a default such as `Field(1, gt=0)`."""
    is_field = _is_foreign(default) and getattr(default, "metadata", None)
    return Annotated[hint, default] if is_field else hint


def _is_foreign(item: object) -> bool:
    return type(item).__module__.partition(".")[0] in ("pydantic", "annotated_types")


def _rule(hint: Any, *, validated: bool) -> Rule | None:
    """Return the check of an annotation's own constraints; raise if they cannot be enforced."""
    if isinstance(hint, type) and stands_for(hint) and hint.__name__.startswith(_UNCHECKED_MARKERS):
        return _checked_by_pydantic(hint, [], validated=validated)
    if get_origin(hint) is not Annotated:
        return None
    base, *metadata = get_args(hint)
    if not (items := [*_unenforced(base, metadata, validated=validated)]):
        return None
    # The parts of a container or a record have rules of their own.
    is_whole = all(not (x.args or records.is_record(x.cls) or x.cls is dict) for x in options(base))
    return _checked_by_pydantic(base if is_whole else Any, items, validated=validated)


def _unenforced(hint: Any, metadata: Iterable[Any], *, validated: bool) -> Iterator[Any]:
    for item in metadata:
        if type(item) is msgspec.Meta:
            if _given(item, _COMMON) and not _is_left_to_msgspec(Annotated[hint, item]):
                from pydantic import Field  # noqa: PLC0415 - optional

                yield Field(**_given(item, _COMMON))
        elif _is_foreign(item):
            inner = getattr(item, "metadata", ())  # of a `Field`
            yield from _unenforced(hint, inner, validated=validated)
            if validated and type(item).__name__ in _INPUT_VALIDATORS:
                continue  # it takes the constructor's argument, which may have another type
            if not validated and (conversions := _given(item, _CONVERSIONS)):
                raise TypeError(f"{min(conversions)} would change the value")
            is_function = type(item).__name__.endswith(("Validator", "Predicate", "Timezone"))
            is_finite = getattr(item, "allow_inf_nan", None) is False
            if is_function or is_finite or _given(item, _CHECKS):
                yield item


def _is_left_to_msgspec(hint: Any) -> bool:
    return Reader(hint).is_native and not records.has_pydantic_dataclass(hint)


def _checked_by_pydantic(hint: Any, items: list[Any], *, validated: bool) -> Rule:
    import pydantic  # noqa: PLC0415 - optional

    config = pydantic.ConfigDict(arbitrary_types_allowed=True)
    whole: Any = Annotated[hint, *items] if items else hint
    validate = pydantic.TypeAdapter(whole, config=config).validate_python
    may_convert = not validated and any(type(x).__name__.endswith("Validator") for x in items)

    def rule(value: Any) -> str:
        try:
            result = validate(value)
        except pydantic.ValidationError as error:
            return error.errors()[0]["msg"]
        except (*REJECTIONS, TypeError) as error:
            return f"{type(error).__name__}: {error}"
        if may_convert and result != value and not _is_same_record(result, value):
            return f"its validator returns {result!r:.80}, and may only check outside of a model"
        return ""

    return rule


def _is_same_record(result: Any, value: Any) -> bool:
    """Return whether a validator has only narrowed a record to a subclass with the same content."""
    is_narrowed = records.is_record(type(value)) and isinstance(result, type(value))
    return is_narrowed and records.attributes(result) == records.attributes(value)


def _given(item: object, names: Iterable[str]) -> dict[str, Any]:
    values = {name: getattr(item, name, None) for name in names}
    return {name: x for name, x in values.items() if x is not None and x is not False}
