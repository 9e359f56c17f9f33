"""Finds the methods whose results a version has changed, and whether callers can convert them.

A class that only a result holds needs no function, because nothing saves it. So results have a
conversion of their own, which may be incomplete, and which never stops a worker.
"""

import contextlib
from collections.abc import Callable, Iterable, Mapping
from typing import Any, NamedTuple

from parti.entities._model.values import records
from parti.entities._model.values.compare import CONTAINERS, SCALARS
from parti.entities._model.values.hints import Option
from parti.entities._model.versions.conversion import Compared, Conversion


class Returned(NamedTuple):
    """The annotation of a method's result, or of its chunks if it streams."""

    hint: Any
    streams: bool


class Result(NamedTuple):
    """How the result of a method has changed, up to and including one version."""

    since: int = 0  # the last version that has changed it
    unconverted_since: int = 0  # the last such version whose functions do not cover the change
    read_since: int = 0  # the lowest version whose answers this version's classes read themselves
    is_kept: bool = False  # it has the classes of an earlier version, for that version's callers
    has_function: bool = False  # this version has a function for one of its classes


class Results:
    """The results of the methods that a version shares with the one before it."""

    def __init__(
        self,
        version: int,
        methods: Mapping[str, tuple[Returned, Returned]],
        is_old_class: Callable[[type], bool],
        conversion_of: Callable[[Iterable[Any], Iterable[Any]], Conversion],
        earlier: Results | None,
    ) -> None:
        before = {name: earlier.of(name) if earlier else Result() for name in methods}
        # These methods still return classes of an earlier version. A conversion treats each class
        # as either old or new, so it has to leave these methods out.
        mixed = {
            name
            for name, (_, new) in methods.items()
            if before[name].is_kept or any(is_old_class(x.cls) for x in options_within(new.hint))
        }
        pairs = [pair for name, pair in methods.items() if name not in mixed]
        self.conversion: Conversion | None = None
        # There is no conversion if, for example, two classes in the results have the same name.
        with contextlib.suppress(TypeError):
            self.conversion = conversion_of([x.hint for x, _ in pairs], [x.hint for _, x in pairs])
        self._results: dict[str, Result] = {}
        for name, (old, new) in methods.items():
            if name in mixed or self.conversion is None or old.streams != new.streams:
                found = Compared(is_changed=old != new, is_convertible=old == new)
            else:
                found = self.conversion.compare(old.hint, new.hint)
            is_kept = name in mixed and old == new
            is_read = not (
                found.is_changed or is_kept or any(map(_is_untyped, options_within(new.hint)))
            )
            self._results[name] = Result(
                version if found.is_changed else before[name].since,
                before[name].unconverted_since if found.is_convertible else version,
                before[name].read_since if is_read else version,
                is_kept,
                found.has_function,
            )

    def of(self, method: str) -> Result:
        """Return the history of a method's result."""
        return self._results.get(method, Result())


def can_hold_classes(hint: Any) -> bool:
    """Return whether an annotation allows anything other than scalars and containers of them."""
    return any(_is_untyped(x) or x.cls not in (*SCALARS, *CONTAINERS) for x in options_within(hint))


def options_within(hint: Any) -> list[Option]:
    """Return all types that an annotation names, also within its records."""
    return [option for _, choices in records.places(hint) for option in choices]


def _is_untyped(option: Option) -> bool:
    return option.cls is object or (option.cls in CONTAINERS and not option.args)
