"""Lets validators judge the records of a value whose plain form they have refused.

A plain form lacks zones, subclasses, the members of unions and the types within `Any`, so its
refusal says little about a value that will be loaded from an exact form. A part whose plain form is
accepted is not judged again: released programs save records whose hooks cannot run twice.
"""

import contextlib
import copy
import sys
from collections.abc import Callable, Collection, Mapping
from functools import partial
from typing import Any, Final, NamedTuple, NotRequired

import msgspec

from parti.entities._model.values import records
from parti.entities._model.values.compare import CONTAINERS, DICTS
from parti.entities._model.values.decoding import Reader, around_refused, run_after_validators
from parti.entities._model.values.hints import (
    Option,
    bare,
    cached,
    entry_hints,
    item_hints,
    keys_marked,
    options,
)
from parti.entities._model.values.plain import VALUE_ERRORS, pack

# Runs a validator, and raises its error. Keeping the error instead would make a reference cycle.
Check = Callable[[], object]
Path = tuple[Any, ...]  # the keys that lead to a part; positions shift, so none counts
Identity = tuple[type, bytes]  # a part's class and its plain form

_reader: Final = cached(Reader)


class Refusal(NamedTuple):
    """A part of a value that a validator or its annotation refuses."""

    path: Path
    identity: Identity
    check: Check


class Verdict(NamedTuple):
    """The refused parts of a value, and its records that are valid unlike their plain forms."""

    refused: list[Refusal]
    valid: list[Identity]


class Judge(NamedTuple):
    """Finds the verdict on a value, without changing the value."""

    ignored: tuple[type[Exception], ...] = ()  # errors that do not count as a refusal
    only_types: bool = False  # the value was saved, so validators cannot refuse it

    def refuses(self, check: Check) -> bool:
        """Run a check, and return whether it raises an error that counts."""
        try:
            check()
        except Exception as error:  # noqa: BLE001 - a validator may raise anything
            return not isinstance(error, self.ignored)
        return False

    def verdict(self, value: Any, hint: Any, path: Path = ()) -> Verdict:
        """Judge a value and its parts."""
        check = partial(_decode_again, value, hint)
        if not Judge().refuses(check):
            return Verdict([], [])
        found = []
        for option in _choices(value, hint):
            if _is_record(value):
                found.append(self._record(value, option, path))
            elif self.ignored or _has_shape(value, option):
                found.append(_joined([self.verdict(*x) for x in _parts(value, option, path)]))
        if causes := [x for x in found if x.refused or x.valid]:
            return min(causes, key=lambda x: len(x.refused))
        return Verdict([Refusal(path, _identity(value), check)] if self.refuses(check) else [], [])

    def _record(
        self, record: Any, option: Option, path: Path, *, in_model: bool = False
    ) -> Verdict:
        parts = _parts(record, option, path)
        if type(record) is not option.cls:
            option = options(type(record))[0]
        by_pydantic = in_model or records.is_model(option.cls)
        judge = self._in_model if by_pydantic else self.verdict
        found = _joined([judge(*x) for x in parts])
        run: Check = partial(_run_hooks, record)
        if by_pydantic and not found.refused:
            run = partial(_run_pydantic, record, option)
        elif records.is_model(option.cls) and not self.ignored:
            run = partial(_run_around_refused, record)
        check = (
            run if found.refused or found.valid else partial(_with_own_error, run, record, option)
        )
        if not self.refuses(check):
            if found.valid or not found.refused:
                found.valid.append(_identity(record))
        elif self.only_types:
            found = _joined([self.verdict(*x) for x in parts])
            found.valid.append(_identity(record))
        else:
            found.refused.append(Refusal(path, _identity(record), check))
        return found

    def _in_model(self, value: Any, hint: Any, path: Path) -> Verdict:
        """Judge the records in a model's field. pydantic checks all else, but trusts instances.

        Where the annotation tells nothing, the value's class counts: pydantic may know more, as
        for a forward reference or the bound of a type variable.
        """
        found = []
        for option in _choices(value, hint) or _choices(value, type(value)):
            if type(value) is option.cls and records.is_model(option.cls):
                found.append(self.verdict(value, option.cls, path))
            elif _is_record(value):
                found.append(self._record(value, option, path, in_model=True))
            else:
                found.append(_joined([self._in_model(*x) for x in _parts(value, option, path)]))
        return max(found, key=lambda x: len(x.refused), default=Verdict([], []))


def _is_record(value: object) -> bool:
    return records.fields(type(value)) is not None


def _identity(value: object) -> Identity:
    return type(value), pack(value)


def _joined(verdicts: list[Verdict]) -> Verdict:
    refused = [x for one in verdicts for x in one.refused]
    return Verdict(refused, [x for one in verdicts for x in one.valid])


def _choices(value: Any, hint: Any) -> list[Option]:
    """Return the members of an annotation that can describe the parts of a value."""
    found = [x for x in options(hint) if x.cls is not object and isinstance(value, x.cls)]
    if _is_record(value):
        return [x for x in found if x.cls is type(value)] or found
    if not isinstance(value, CONTAINERS):
        return []
    # A generic entity may keep a dict in place of a record, or a list in place of a tuple.
    if isinstance(value, DICTS):
        alike = [x for x in options(hint) if issubclass(x.cls, Mapping) or records.fields(x.cls)]
    else:
        alike = [x for x in options(hint) if issubclass(x.cls, Collection)]
    return found or alike


def _parts(value: Any, option: Option, path: Path) -> list[tuple[Any, Any, Path]]:
    """Return the fields of a record or the items of a container, with annotations and paths."""
    if _is_record(value):
        hints = _by_key(value, _field_hints(type(value), option))
        return [(x, hints.get(key, Any), (*path, key)) for key, x in _held(value).items()]
    if (declared := records.fields(option.cls)) is not None:
        hints = records.field_hints(option)
        return [
            (value[x.key], hints[y], (*path, x.key)) for y, x in declared.items() if x.key in value
        ]
    if isinstance(value, DICTS):
        key_hint, hint, named = entry_hints(option)
        keys = [(key, key_hint, path) for key in value]
        return keys + [(x, named.get(key, hint), (*path, key)) for key, x in value.items()]
    return [(*pair, path) for pair in zip(value, item_hints(option), strict=False)]


def _field_hints(cls: type, option: Option) -> dict[str, Any]:
    """Return a class's annotations. Those that it inherits keep the arguments of a `Base[Row]`."""
    own, base = (records.field_hints(options(x)[0]) for x in (cls, option.cls))
    given = records.field_hints(option)
    return {x: given[x] if x in base and base[x] == hint else hint for x, hint in own.items()}


def _has_shape(container: Any, option: Option) -> bool:
    """Return whether a container has the class, length and keys that its annotation demands."""
    hint, length = bare(option.hint), len(container)
    for meta in getattr(option.hint, "__metadata__", ()):
        if isinstance(meta, msgspec.Meta):
            longest = length if meta.max_length is None else meta.max_length
            if not (meta.min_length or 0) <= length <= longest:
                return False
    if not isinstance(container, option.cls):
        return False
    if option.cls is tuple and option.args and Ellipsis not in option.args:
        return length == len(option.args)
    required = getattr(getattr(hint, "__origin__", hint), "__required_keys__", None)
    return not required or required - keys_marked(hint, NotRequired) <= container.keys()


def _fields(record: Any) -> dict[str, Any]:
    names = records.fields(type(record)) or ()
    return {x: y for x in names if (y := getattr(record, x, msgspec.UNSET)) is not msgspec.UNSET}


def _held(record: Any) -> dict[str, Any]:
    return _by_key(record, _fields(record)) | (getattr(record, records.EXTRA, None) or {})


def _by_key(record: Any, values: dict[str, Any]) -> dict[str, Any]:
    declared = records.fields(type(record)) or {}
    return {x.key: values[name] for name, x in declared.items() if name in values}


# -- checks, which give copies to validators, because those may change what they get


def _decode_again(value: Any, hint: Any) -> None:
    _reader(hint).unpack(pack(value))


def _with_own_error(run: Check, record: Any, option: Option) -> None:
    """Run a check. A hook that only takes plain values can still raise the application's error."""
    try:
        run()
    except VALUE_ERRORS:
        with contextlib.suppress(*VALUE_ERRORS):
            _decode_again(record, option.hint)
        raise


def _run_hooks(record: Any) -> None:
    created = records.create(type(record), copy.deepcopy(_fields(record)))
    if hasattr(created, "__attrs_attrs__"):
        sys.modules["attr"].validate(created)  # loaded by the application
    if not isinstance(created, msgspec.Struct):  # whose hook has run
        run_after_validators(created)


def _run_pydantic(record: Any, option: Option) -> None:
    given = _held(record)
    if not records.is_model(option.cls):  # pydantic's dataclasses have aliases too
        declared = getattr(record, "__pydantic_fields__", {})
        given = {getattr(declared.get(x), "alias", None) or x: y for x, y in given.items()}
    is_root = getattr(record, "__pydantic_root_model__", False)
    _adapter(option.hint).validate_python(copy.deepcopy(record.root if is_root else given))


def _run_around_refused(model: Any) -> None:
    keys = {name: x.key for name, x in (records.fields(type(model)) or {}).items()}
    around_refused(type(model), copy.deepcopy(_fields(model)), keys)


@cached
def _adapter(hint: Any) -> Any:
    from pydantic import TypeAdapter  # noqa: PLC0415 - optional, and loaded if models exist

    return TypeAdapter(bare(hint))
