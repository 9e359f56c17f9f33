"""Loads the values that were saved unchecked in a union with a sentinel, such as `int | MISSING`.

Up to release 0.15, a sentinel counted as `Any`. A field with such a value keeps that reading until
a turn has corrected the value. Every other field is checked.
"""

from typing import Any

from msgspec import DecodeError

from parti.entities._model.values.annotations import Spelled, as_release_0_8
from parti.entities._model.values.codec import Before, Codec, Forms, warn_once
from parti.entities._model.values.conform import Conformer
from parti.entities._model.values.rewriting import Earlier


class SentinelUnion(Codec):
    """The codec of an annotation with a sentinel. `older` takes the sentinel for `Any`."""

    def __init__(self, hint: Spelled, older: Codec) -> None:
        super().__init__(hint, older.title)
        self._older = older

    def conformed(self, value: Any, conformer: Conformer) -> Any:
        """Return a value as annotated, or as the older reading has it. `forms` judges that."""
        try:
            return super().conformed(value, conformer)
        except DecodeError:
            with as_release_0_8():
                return self._older.conformed(value, conformer)

    def forms(
        self,
        value: Any,
        accepted: bytes | None = b"",
        before: Before = None,
        earlier: Earlier | None = None,
    ) -> Forms:
        """Encode a value that is as annotated, or any if the saved one was not either."""
        try:
            return super().forms(super().conformed(value, Conformer()), accepted, before, earlier)
        except DecodeError:
            if accepted is not None and (before is None or self._fits(before())):
                raise
        warn_once(f"a saved value in {self.title} is not as annotated, and is kept as it is")
        with as_release_0_8():
            return self._older.forms(value, accepted, before)

    def restore(self, forms: Forms) -> Any:
        """Decode a saved value, with the older reading if it is not as annotated."""
        try:
            return super().restore(forms)
        except DecodeError:
            with as_release_0_8():
                return self._older.restore(forms)

    def _fits(self, forms: Forms) -> bool:
        try:
            super().conformed(super().restore(forms), Conformer())
        except DecodeError:
            return False
        return True
