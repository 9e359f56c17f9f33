"""Keeps working what release 0.8 did with annotations that it took for `Any`, wholly or in part.

Its workers cannot decode such a part from its plain form, so they need an exact form. And it saved
values there that do not fit the annotation, which therefore only cause a warning.
"""

from __future__ import annotations

import contextlib
import copy
from collections import Counter
from collections.abc import Callable
from typing import Any, Concatenate, Final, ParamSpec, TypeVar

import msgspec.inspect

from parti.entities._model.values import records
from parti.entities._model.values.annotations import FAILURES, Spelled, Unresolved, as_release_0_8
from parti.entities._model.values.codec import VALUE_ERRORS, Codec, Forms, warn_once
from parti.entities._model.values.compare import SCALARS, same
from parti.entities._model.values.conform import Conformer
from parti.entities._model.values.plain import pack

P = ParamSpec("P")
T = TypeVar("T")

_UNTYPED: Final = frozenset({*SCALARS, list, dict, object})  # decoded alike without an annotation


def codec_for(hint: Spelled, title: str) -> Codec:
    """Return the codec of an annotation; raise NameError if a record in it has a missing name."""
    found, older = _classes(hint.plain), None
    parts = (x.hint for _, choices in records.places(hint.plain) for x in choices)
    marks = [y for x in parts for y in getattr(x, "__metadata__", ()) if type(y) is Unresolved]
    could_run = not any(x.recurs for x in records.parts_outside_models(hint.plain))
    with as_release_0_8(), contextlib.suppress(*FAILURES, AssertionError):
        if could_run and (marks or hint.written != hint.plain or _classes(hint.written) != found):
            hidden, older = found - _classes(hint.written), Codec(hint, title)
    if marks and older is None:
        raise NameError(marks[0])
    for mark in marks:
        warn_once(f"{mark}; until then, it counts as `Any`")
    return Codec(hint, title) if older is None else Lenient(hint, older, {*hidden} - _UNTYPED)


def _or_older(method: Callable[Concatenate[Any, P], T]) -> Callable[Concatenate[Any, P], T]:
    """Wrap a method of `Codec`, so that the codec of release 0.8 gets what it refuses."""

    def call(codec: Lenient, /, *args: P.args, **kwargs: P.kwargs) -> T:
        try:
            return method(codec, *args, **kwargs)
        except VALUE_ERRORS:
            with contextlib.suppress(*VALUE_ERRORS, NameError), as_release_0_8():
                result: T = getattr(codec.older, method.__name__)(*args, **kwargs)
                warn_once(f"a value in {codec.title} is not as annotated, and is kept as it is")
                return result
            raise

    return call


class Lenient(Codec):
    """The codec of such an annotation. `hidden` has the classes that release 0.8 did not see."""

    def __init__(self, hint: Spelled, older: Codec, hidden: set[type]) -> None:
        super().__init__(hint, older.title)
        self.older = older
        older.is_ordinary = None  # it would pass values that msgspec then refuses
        self._has_models = any("[" in cls.__name__ for cls in hidden)
        self._is_unreadable = bool(hidden) and not self._is_read_by_msgspec()
        if self._is_unreadable:
            self.has_naming_forms, self.is_ordinary = True, None

    forms = _or_older(Codec.forms)
    restore = _or_older(Codec.restore)
    _sent = _or_older(Codec.send)
    receive = _or_older(Codec.receive)
    receive_saved = _or_older(Codec.receive_saved)

    _conformed = _or_older(Codec.conformed)

    def conformed(self, value: Any, conformer: Conformer) -> Any:
        """Convert a value, but keep each record's class if either reading accepts it."""
        careful = copy.copy(conformer)
        careful.keep_classes = True
        with contextlib.suppress(*VALUE_ERRORS):
            value = self._conformed(value, careful)
            conformer.converted = careful.converted
            return value
        return self._conformed(value, conformer)

    def send(self, value: Any, *, checked: bool) -> tuple[bytes, bytes]:
        """Encode like `Codec`. A bare generic model must not be named as such to the receiver."""
        data, exact = self._sent(value, checked=checked)
        if self._has_models and self._is_unreadable and not exact:
            exact = self.naming_form(self._conformed_copy(value))
        return data, exact

    def naming_form(self, value: Any) -> bytes:
        """Also return an exact form if release 0.8 would not restore the value without one."""
        if self._is_unreadable and not self._is_restored_by_older(value):
            with contextlib.suppress(TypeError):  # release 0.8 could not have saved it either
                return self.exact_form(value)
        return super().naming_form(value)

    def _is_restored_by_older(self, value: Any) -> bool:
        with contextlib.suppress(*VALUE_ERRORS, NameError), as_release_0_8():
            restored = self.older.restore(Forms(pack(value), members=self.unions.table))
            if same(value, restored):
                return not self.older.naming_form(value)
            # It makes a `Page[T]` of pydantic's `Page[Order]`, and refuses the latter's exact form.
            if self._has_models:
                return same(self.older.conformed(copy.deepcopy(value), Conformer()), restored)
        return False

    def _is_read_by_msgspec(self) -> bool:
        """Return whether release 0.8 left all decoding to msgspec, which saw the same types."""
        classes = {x.cls for x in records.parts_outside_models(self.hint)}
        if self.unions.table or any(x.__module__ == "collections" for x in classes):
            return False
        with contextlib.suppress(TypeError):
            views = {repr(msgspec.inspect.type_info(x.hint)) for x in (self, self.older)}
            return self.is_native and self.older.is_native and len(views) == 1
        return False


def _classes(hint: Any) -> Counter[type]:
    return Counter(option.cls for _, choices in records.places(hint) for option in choices)
