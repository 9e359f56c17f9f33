"""Encodes values of one annotation so that they are decoded unchanged, or raises TypeError."""

from __future__ import annotations

import contextlib
import copy
import functools
import logging
from typing import Any, Final

import msgspec
from msgspec import Raw

from parti.entities._model.values import exact
from parti.entities._model.values.compare import SCALARS, Comparison, same
from parti.entities._model.values.conform import Conformer
from parti.entities._model.values.decoding import Reader
from parti.entities._model.values.hints import mentioned
from parti.entities._model.values.ordinary import check_of
from parti.entities._model.values.paths import unsendable_part
from parti.entities._model.values.plain import pack, unpack

# What encoding or decoding raises for a value that it cannot handle.
VALUE_ERRORS: Final = (
    msgspec.MsgspecError,
    TypeError,
    ValueError,
    ArithmeticError,
    LookupError,
    AttributeError,
    RecursionError,
)

logger = logging.getLogger("parti.entities")


@functools.lru_cache(4_096)
def warn_once(text: str) -> None:
    """Log a warning about the application's code, unless this process has logged it already."""
    logger.warning(text)


class Codec(Reader):
    """Encodes and decodes one field, parameter or result. `title` names it in error messages."""

    def __init__(self, hint: Any, title: str) -> None:
        super().__init__(hint)
        self.title = title
        self._is_ordinary = check_of([hint]) if self.is_native else None

    def exact_form(self, value: Any) -> bytes:
        """Return a type-preserving encoding of a value, after checking that it decodes to the
        same.
        """
        data = pack(exact.Writer().write(value, mentioned(self.hint)))
        comparison = Comparison()
        if not comparison.same([value], [self.read_exact(data)]) or comparison.aliased:
            text = (
                "an attribute would be lost or changed; declare it as a field of a supported type"
            )
            raise TypeError(text)
        return data

    def read_exact(self, data: bytes, *, as_dicts: bool = False) -> Any:
        """Decode a value from the type-preserving encoding that `exact_form` returned."""
        return exact.read(unpack(data), mentioned(self.hint), as_dicts=as_dicts)

    def send(self, value: Any, *, checked: bool) -> tuple[bytes, bytes]:
        """Return the plain form of an argument or result, and its exact form if one is needed.

        A value that does not fit the annotation is an error if `checked`, and is otherwise left
        for the receiver to refuse.
        """
        try:
            return self._send(value, checked=checked)
        except TypeError:
            with contextlib.suppress(*VALUE_ERRORS):
                conformer = Conformer(may_drop=True, to_builtins=True)
                value = conformer.conform(copy.deepcopy(value), self.hint)
                return self._send(value, checked=checked)
            raise

    def _send(self, value: Any, *, checked: bool) -> tuple[bytes, bytes]:
        try:
            data = pack(value)
        except VALUE_ERRORS as error:
            text = f"{self.title} cannot be sent: {error}{unsendable_part(value)}"
            raise TypeError(text) from None
        if type(value) is self.hint and self.hint in SCALARS:
            return data, b""
        if self._is_ordinary is not None and self._is_ordinary((value,)):
            return data, b""
        if not checked and type(value) in SCALARS:
            return data, b""
        try:
            decoded = self.unpack(data)
        except msgspec.DecodeError as error:
            if checked:
                raise TypeError(f"{self.title} is not as annotated: {error}") from None
            return data, b""
        if type(value) in SCALARS or same(value, decoded, fields_set=True):
            return data, b""
        with contextlib.suppress(*VALUE_ERRORS):  # `receive` converts what cannot be copied here
            value = Conformer(may_drop=True).conform(copy.deepcopy(value), self.hint)
        try:
            return data, b"" if same(value, decoded, fields_set=True) else self.exact_form(value)
        except VALUE_ERRORS as error:
            raise TypeError(f"{self.title} cannot be sent: {error}") from None

    def receive(self, data: bytes | Raw, exact_data: bytes, *, msgpack: bool) -> Any:
        """Decode what `send` has encoded; raise `msgspec.DecodeError` if it does not fit."""
        plain = self.unpack(data) if msgpack else self.read(data, msgpack=False)
        if not exact_data:
            return plain
        try:
            return Conformer(may_drop=True).conform(self.read_exact(exact_data), self.hint)
        except exact.UnknownClassError as error:
            warn_once(f"{self.title} is decoded by its annotation alone, because {error}")
            return plain
        except VALUE_ERRORS as error:
            raise msgspec.ValidationError(f"{type(error).__name__}: {error}") from None
