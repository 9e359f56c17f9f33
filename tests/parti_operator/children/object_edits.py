"""The operator's objects, and edits of each of their fields."""

from collections.abc import Callable, Iterator
from copy import copy
from typing import Any

from parti_operator.children import children
from tests.parti_operator.children.golden import SAMPLES

Path = tuple[str | int, ...]


def wanted_children() -> list[tuple[str, dict[str, Any]]]:
    return [
        (f"{sample}-{wanted['kind']}-{wanted['metadata']['name']}", wanted)
        for sample, cluster in SAMPLES.items()
        for wanted in children(cluster(), replicas=3, optional_kinds={"PodMonitor"})
    ]


CHILDREN = wanted_children()
IDS = [name for name, _ in CHILDREN]
OBJECTS = [wanted for _, wanted in CHILDREN]


def paths(value: Any, at: Path = ()) -> Iterator[Path]:
    """Yield the path of every nested field and list item in `value`."""
    steps: Any = value.items() if isinstance(value, dict) else enumerate(value)
    for step, inner in steps:
        yield (*at, step)
        if isinstance(inner, dict | list):
            yield from paths(inner, (*at, step))


def look_up(value: Any, path: Path) -> Any:
    for step in path:
        value = value[step]
    return value


def edited(live: dict[str, Any], path: Path, edit: Callable[[Any, Any], None]) -> dict[str, Any]:
    """Return a copy of `live` after `edit(parent, last step)`, copying only along the path."""
    changed = copy(live)
    parent: Any = changed
    for step in path[:-1]:
        parent[step] = copy(parent[step])
        parent = parent[step]
    parent[path[-1]] = copy(parent[path[-1]])
    edit(parent, path[-1])
    return changed


def other(value: Any) -> Any:
    """Return a different value, of the same type for scalars."""
    match value:
        case bool():
            return not value
        case int():
            return value + 1
        case str():
            return f"{value}x"
        case _:
            return "other"


def remove(parent: Any, step: Any) -> None:
    del parent[step]


def change(parent: Any, step: Any) -> None:
    parent[step] = other(parent[step])


def reaches(live: dict[str, Any], path: Path) -> bool:
    """Return whether the path exists in `live`, that is, the API server kept the field."""
    try:
        look_up(live, path)
    except KeyError, IndexError:
        return False
    return True
