"""Keeps the saved classes and attributes of the values that pass through the dicts of `upgrade`.

This is all that parti infers for `upgrade`. From the data alone, a rename looks like a removal and
an addition, so anything further needs the previous classes and `conversion.py`.
"""

import contextlib
from collections.abc import Iterator
from typing import Any

from parti.entities._model.values import exact, records
from parti.entities._model.values.codec import Forms
from parti.entities._model.values.compare import reachable
from parti.entities._model.values.decoding import Builder
from parti.entities._model.values.located import in_exact
from parti.entities._model.values.plain import VALUE_ERRORS, unpack


class Origins:
    """Turns the dicts that `upgrade` returns for one field back into their saved classes."""

    def __init__(self, named: exact.Named, returned: Any, hint: Any) -> None:
        self._named = named
        self._annotated = {
            x.cls for _, choices in records.places(hint) for x in choices if records.fields(x.cls)
        }
        self._classes: dict[str, set[type]] = {}
        for cls in (x for base in self._annotated for x in (base, *exact.descendants(base))):
            self._classes.setdefault(cls.__qualname__, set()).add(cls)
        self._replaced = {named[at][1] for at in named.keys() - reachable([returned]).keys()}
        self._possible: set[type] = set()

    def with_classes(self, raw: Any) -> Any:
        """Return a value in which each remembered dict that still fits its class is an object."""
        if type(raw) in (list, tuple):
            return type(raw)(map(self.with_classes, raw))
        if type(raw) is not dict:
            return raw
        parts = {key: self.with_classes(item) for key, item in raw.items()}
        if id(raw) in self._named:
            return next(self._built_as(self._named[id(raw)][1], parts), parts)
        for name in self._replaced:
            self._possible.update(map(type, self._built_as(name, parts)))
        return parts

    def check(self, value: Any) -> None:
        """Raise TypeError if `upgrade` may have replaced a saved object by a dict of its own.

        That is suspected if a new dict fits a saved class, and the result has no object of that
        class. parti does not guess whether the dict was meant to keep the class.
        """
        if lost := self._possible - {*map(type, reachable([value]).values())}:
            raise TypeError(f"a new dict may stand for a {lost.pop().__name__}: return an object")

    def _built_as(self, name: str, raw: dict[Any, Any]) -> Iterator[Any]:
        """Yield the object of the named class, unless the dict was edited to fit another one."""

        def keys(cls: type) -> set[str]:
            return {x if x in raw else y.key for x, y in (records.fields(cls) or {}).items()}

        if len(classes := self._classes.get(name, set())) != 1:
            return
        [cls] = classes
        fits_smaller = any(raw.keys() <= keys(other) < keys(cls) for other in self._annotated)
        if raw.keys() <= keys(cls) and not fits_smaller:
            with contextlib.suppress(*VALUE_ERRORS):
                yield Builder(saved=True, edited=True).build(raw, cls)


def show_removed(raw: Any, forms: Forms) -> Iterator[tuple[type, str]]:
    """Set the saved attributes that the classes of a value now lack; yield each with its class."""
    if not forms.exact:
        return
    for one, node in [*in_exact(raw, unpack(forms.exact), saved=True)]:
        if records.fields(type(one)) is not None and hasattr(one, "__dict__"):
            attributes: Any = vars(one)
            for name in (name for name in node["v"] if not hasattr(one, name)):
                attributes[name] = exact.read_for_upgrade(node["v"][name], (), {})
                yield type(one), name


def hide_removed(returned: Any, shown: set[tuple[type, str]]) -> None:
    """Undo `show_removed` in the result of `upgrade`, which may hold copies of the objects."""
    if not shown:
        return
    for one in reachable([returned]).values():
        for name in (name for cls, name in shown if cls is type(one)):
            vars(one).pop(name, None)
