"""Applies `values/keys.py` to the states, entries and arguments of one kind."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any, Protocol

from parti.entities._model.state import StateCodec, Values
from parti.entities._model.unknown_fields import UnknownFields
from parti.entities._model.values.codec import VALUE_ERRORS, Codec, warn_once
from parti.entities._model.values.kept import Holder
from parti.entities._model.values.keys import KeyConversion, hidden_key_classes


class Report(Protocol):
    """Receives a finding. One that `hides_rows` from lookups names its entity."""

    def __call__(self, text: str, *, hides_rows: bool) -> None: ...


class TypedKeys:
    """The conversion of one kind's keys. It does nothing if `classes` is empty, as it mostly is."""

    def __init__(self, state: StateCodec, entries: Iterable[Codec]) -> None:
        self._state = state
        self.classes = hidden_key_classes([*state.codecs.values(), *entries])

    def typed(self, value: Any, codec: Codec) -> Any:
        """Return an argument or an entry with its keys converted."""
        return KeyConversion(self.classes).convert(value, codec) if self.classes else value

    def encode(self, values: Values, holder: Holder | None = None, key: str = "") -> bytes:
        """Encode fields, and convert their keys now, so that a later load changes nothing."""
        state = self._state.encode(values, holder)
        return (self._converted(values, key, _warn) or state) if self.classes else state

    def loaded(
        self, state: bytes, unknown: bytes, key: str, report: Report | None
    ) -> tuple[bytes, bytes]:
        """Convert the keys in what `Loader.load` has returned. Unknown data follows its rows."""
        if not self.classes:
            return state, unknown
        values = self._state.decode(state)
        kept = UnknownFields(self._state, values, state, unknown) if unknown else None
        if converted := self._converted(values, key, report or _warn):
            return converted, kept.saved_form(values, converted)[1] if kept else b""
        return state, unknown

    def _converted(self, values: Values, key: str, report: Report) -> bytes | None:
        """Convert fields that were encoded before; return their new state if they have changed."""
        state = None
        for name, codec in self._state.codecs.items():
            conversion, before = KeyConversion(self.classes), values[name]
            values[name] = conversion.convert(before, codec)
            if conversion.has_doubles:
                text = "has a key in two forms, and lookups find only the row of the annotated type"
                report(f"{codec.title} of {key!r} {text}: merge them in a turn", hides_rows=True)
            if values[name] is before and not conversion.has_edited:
                continue
            try:
                state = self._state.encode(values, loaded=True)
            except VALUE_ERRORS as error:
                conversion.undo()
                values[name] = before
                text = "has keys that lookups miss, because it cannot be saved with their type"
                report(f"{codec.title} of {key!r} {text}: {error}", hides_rows=True)
            else:
                text = "are converted to their annotated type: store and look up only that type"
                report(f"keys in {codec.title} {text}", hides_rows=False)
        return state


def _warn(text: str, **_: bool) -> None:
    warn_once(text)
