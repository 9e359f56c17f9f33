"""Lists the names under which a kind saves its values, so that a worker can notice a rename."""

from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping
from typing import Any

from parti.entities._model.values import records
from parti.entities._model.values.exact import descendants
from parti.entities._model.values.hints import Option, bare, members, options


def field_names(hints: Mapping[str, Any], is_library: Callable[[str], bool]) -> dict[str, set[str]]:
    """Return the saved names at each place, as `ServedKind.field_names` describes them.

    A record is listed under its path, which outlasts a rename of its class, and under its class,
    which tells the members of a union apart. A library may convert its classes' old data itself.
    """
    found: dict[str, set[str]] = defaultdict(set, {"": {*hints}})
    pending, seen = [*hints.items()], set()
    for path, hint in pending:
        for option in _records_in(hint, []):
            if is_library(option.cls.__module__):
                continue
            fields = _saved_fields(option)
            found[path].update(fields)
            if (name := _name(option)) not in seen:
                seen.add(name)
                found[f"({name[0]})"].update(fields)
                pending += ((f"{path}.{key}", inner) for key, inner in fields.items())
                if records.is_record(option.cls):
                    for child in descendants(option.cls):
                        if child.__module__ == option.cls.__module__ and "[" not in child.__name__:
                            pending.append((f"({child.__name__})", child))
    return found


def _name(option: Option) -> tuple[str, str]:
    """Return the name of a record's class or TypedDict, and a text that has its type arguments."""
    return getattr(bare(option.hint), "__name__", option.cls.__name__), repr(option.hint)


def _saved_fields(option: Option) -> dict[str, Any]:
    if (declared := records.fields(option.cls)) is None:
        return members(option.hint)
    return {x.key: records.field_hints(option)[name] for name, x in declared.items()}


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
