"""Lists the names under which a kind saves its values, so that a worker can notice a rename."""

import contextlib
from collections import defaultdict
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any

from parti.entities._model.newer_attributes import has_computed_default
from parti.entities._model.values import records
from parti.entities._model.values.exact import descendants
from parti.entities._model.values.hints import Option, bare, members, options
from parti.entities._model.values.plain import pack, unpack


@dataclass
class Place:
    """The fields of a kind, of one class, or of the records at one path."""

    names: set[str] = field(default_factory=set)
    defaults: dict[str, Any] = field(default_factory=dict)  # those that are known, as saved
    computed: set[str] = field(default_factory=set)  # names without one constant default
    aliases: set[str] = field(default_factory=set)  # more names that the code reads
    is_positional: bool = False  # a record is saved without its names


def places_of(hints: Mapping[str, Any], defaults: dict[str, Any]) -> dict[str, Place]:
    """Return the places of a kind, as `ServedKind.places` describes them.

    A record is listed under its path, which outlasts a rename of its class, and under its class,
    which tells the members of a union apart.
    """
    found: dict[str, Place] = defaultdict(Place, {"": Place({*hints}, defaults)})
    pending, seen = [*hints.items()], set()
    for path, hint in pending:
        for option in _records_in(hint, []):
            _add(found[path], option)
            if (name := _name(option)) not in seen:
                seen.add(name)
                _add(found[f"({name[0]})"], option)
                pending += ((f"{path}.{key}", x) for key, x in _saved_fields(option).items())
                if records.is_record(option.cls):
                    for child in descendants(option.cls):
                        if child.__module__ == option.cls.__module__ and "[" not in child.__name__:
                            pending.append((f"({child.__name__})", child))
    return {**found}


def _name(option: Option) -> tuple[str, str]:
    """Return the name of a record's class or TypedDict, and a text that has its type arguments."""
    return getattr(bare(option.hint), "__name__", option.cls.__name__), repr(option.hint)


def _saved_fields(option: Option) -> dict[str, Any]:
    if (declared := records.fields(option.cls)) is None:
        return members(option.hint)
    return {x.key: records.field_hints(option)[name] for name, x in declared.items()}


def _add(place: Place, option: Option) -> None:
    """Add the fields of a record or TypedDict to a place."""
    cls = option.cls
    place.names.update(_saved_fields(option))
    for name, one in (records.fields(cls) or {}).items():
        is_constant = False
        with contextlib.suppress(Exception):  # it has no default, or its factory needs other values
            default = unpack(pack(records.default(cls, name, {})))
            # Several classes may have one place.
            is_constant = place.defaults.get(one.key, default) == default
            place.defaults[one.key] = default
        if not is_constant or has_computed_default(cls, name):
            place.computed.add(one.key)
    if records.is_model(cls):
        for info in cls.model_fields.values():
            choices = getattr(info.validation_alias, "choices", [info.validation_alias])
            place.aliases.update(x for x in choices if isinstance(x, str))
    place.is_positional |= getattr(getattr(cls, "__struct_config__", None), "array_like", False)


def _records_in(hint: Any, visited: list[Any]) -> Iterator[Option]:
    """Yield the outermost records and TypedDicts within an annotation."""
    for option in options(hint):
        named = members(option.hint) if issubclass(option.cls, dict | tuple) else {}
        if records.is_record(option.cls) or (named and option.cls is dict):
            yield option
        elif option.hint not in visited:
            visited.append(option.hint)
            for inner in (*option.args, *named.values()):
                yield from _records_in(inner, visited)
