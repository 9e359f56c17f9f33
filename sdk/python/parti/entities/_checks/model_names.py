"""Gives the generic models of a recorded shape the names that they have in this Python.

pydantic calls a model with an open type variable `Page[~T]` on Python 3.11, and `Page[TypeVar]` on
later ones. Without this, an upgrade of Python would look like a change of the saved classes.
"""

import re
from collections.abc import Collection
from typing import Final

from parti.entities._model.versions.shapes import Shape

_VARIABLE: Final = re.compile(r"(?<=[<;/])[~+-]\w+")


def adopt(shape: Shape, names: Collection[str]) -> None:
    """Rename in place each class that only another Python would call one of `names`."""
    renamed = {
        old: new
        for old in shape
        if "<" in old and old not in names
        for new in names
        if new not in shape and (_unnamed(old) == new or old == _unnamed(new))
    }
    if not renamed:
        return
    pattern = re.compile(rf"(?<!\w)(?:{'|'.join(map(re.escape, renamed))})")
    for name, definition in [*shape.items()]:
        members = {
            key: one._replace(type=pattern.sub(lambda found: renamed[found[0]], one.type))
            for key, one in definition.members.items()
        }
        bases = tuple(sorted(renamed.get(base, base) for base in definition.bases))
        del shape[name]
        shape[renamed.get(name, name)] = definition._replace(members=members, bases=bases)


def _unnamed(name: str) -> str:
    return _VARIABLE.sub("TypeVar", name)
