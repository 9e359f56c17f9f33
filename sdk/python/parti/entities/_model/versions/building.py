"""Creates the object that a conversion returns, as if it were loaded with the given values."""

import contextlib
import copy
from collections.abc import Callable, Collection
from typing import Any

from parti.entities._model.values import records
from parti.entities._model.values.compare import SCALARS, same
from parti.entities._model.values.hints import per_class

Values = dict[str, Any]


class Draft:
    """The argument `new` of a `converts` function, which collects the assigned fields.

    It stands in for the real object, which cannot be created until all its fields are known.
    """

    __slots__ = ("__dict__", "_parti_default", "_parti_title")

    def __init__(self, title: str, values: Values, default: Callable[[str], Any]) -> None:
        """Takes `values` over. `default` returns a new field's default, and otherwise MISSING."""
        self._parti_title = title
        self._parti_default = default
        self.__dict__ = values

    def __getattr__(self, name: str) -> Any:
        value = records.MISSING if name.startswith("__") else self._parti_default(name)
        if value is records.MISSING:
            text = "is no field, or has to be assigned first because its type has changed"
            raise AttributeError(f"{self._parti_title}.{name} {text}")
        return vars(self).setdefault(name, value)


@per_class
def field_names(cls: Any) -> Collection[str] | None:
    """Return the names of the fields of a record or a named tuple, or None for other classes."""
    return getattr(cls, "_fields", None) if issubclass(cls, tuple) else records.fields(cls)


@per_class
def field_set(cls: Any) -> frozenset[str]:
    """Return `field_names` as a set, which is empty for other classes."""
    return frozenset(field_names(cls) or ())


def default_of(cls: Any, name: str) -> Any:
    """Return a new default value of a field, or MISSING."""
    if issubclass(cls, tuple):
        return getattr(cls, "_field_defaults", {}).get(name, records.MISSING)
    field = (records.fields(cls) or {}).get(name)
    if field is not None and not field.required:
        # A default factory that reads other fields fails here, and then there is no default.
        with contextlib.suppress(AttributeError, KeyError):
            return records.default(cls, name, {})
    return records.MISSING


def built(cls: Any, values: Values) -> Any:
    """Return a record of class `cls` with these values.

    Its validators and post-init hooks may fill in what `values` lacks. They can neither change nor
    refuse the given values.
    """
    if issubclass(cls, tuple):
        return cls(**values)
    if not _derives(cls):
        return records.create(cls, values)
    given = {name: _backup(value) for name, value in values.items()}
    record = _validated(cls, values)
    if record is None:
        record = records.create(cls, values)
        with contextlib.suppress(ValueError):
            records.run_post_init(record)
    for name, value in given.items():
        if not same(value, getattr(record, name)):
            records.assign(record, name, value)
    return record


def has_only_fields(record: Any) -> bool:
    """Return whether a record's `__dict__` is exactly its fields, in their order."""
    names = records.names_in_dict(type(record))
    return names is not None and [*vars(record)] == names


def saved_attributes(record: Any, values: Values) -> Values:
    """Return the attributes of a record that are no fields, and that its hooks do not derive."""
    held = {} if isinstance(record, tuple) else records.attributes(record)
    if not (names := held.keys() - values.keys()):
        return {}
    derived = records.attributes(built(type(record), {x: _backup(values[x]) for x in values}))
    return {x: held[x] for x in names if not same(held[x], derived.get(x, records.MISSING))}


def declared_extras(old: Any, cls: Any) -> dict[str, str]:
    """Return the keys of a model's extras that are new fields of `cls`, with the fields' names."""
    if not (records.is_model(type(old)) and records.is_model(cls) and old.model_extra):
        return {}
    was, now = records.fields(type(old)) or {}, records.fields(cls) or {}
    return {x.key: name for name, x in now.items() if x.key in old.model_extra and name not in was}


@per_class
def _derives(cls: Any) -> bool:
    if records.is_model(cls):
        return bool(cls.__pydantic_post_init__ or cls.__pydantic_decorators__.model_validators)
    return hasattr(cls, "__post_init__") or hasattr(cls, "__attrs_post_init__")


def _validated(cls: Any, values: Values) -> Any:
    """Return the model that its validators make of the values, or None."""
    if records.is_model(cls) and not cls.__pydantic_root_model__:
        declared = records.fields(cls) or {}
        with contextlib.suppress(ValueError, TypeError, AttributeError):
            return cls.model_validate({declared[name].key: x for name, x in values.items()})
    return None


def _backup(value: Any) -> Any:
    """Return a deep copy of a value, so that a hook's changes to the original can be undone.

    A value that cannot be copied, such as an object with a lock, is returned as it is.
    """
    with contextlib.suppress(TypeError):
        return value if type(value) in SCALARS else copy.deepcopy(value)
    return value
