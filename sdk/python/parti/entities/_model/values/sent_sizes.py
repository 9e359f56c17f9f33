"""Encodes an argument or a result, but stops far above any size that could be sent."""

from typing import Any, Final

from parti.entities._model.values import sizes
from parti.entities._model.values.decoding import Reader
from parti.entities._model.values.plain import pack

# No sidecar accepts a payload of half this size, and JSON is at most 2.25 times smaller than
# MessagePack. Up to here, the error comes from the limit that applies, and has the exact size.
BYTES_MAX: Final = 4 << 20


class TooLargeError(ValueError):
    """A value was not encoded, because it exceeds `BYTES_MAX`."""

    def __init__(self, title: str) -> None:
        super().__init__(f"{title} has more than {BYTES_MAX} bytes, which is far above the limit")


class SentPacker:
    """Encodes the plain form of one annotation's values."""

    def __init__(self, hint: Any, title: str) -> None:
        self._reader = Reader(hint)
        self._title = title
        self._has_large_models = sizes.has_large_models(hint)
        self._pack_into = sizes.packer_for([hint], 2 * BYTES_MAX)
        self._last_bytes = 0

    def packed(self, value: Any) -> bytes:
        """Return what `pack` returns, or raise TooLargeError."""
        expected_bytes = self._last_bytes
        if self._has_large_models:
            expected_bytes = sizes.estimated_bytes(value)
        data = None
        if expected_bytes <= BYTES_MAX:
            data = sizes.pack_within(value, expected_bytes, BYTES_MAX, self._pack_into)
        if data is not None:
            self._last_bytes = len(data)
            return data
        if (
            sizes.least_bytes(value, self._reader, BYTES_MAX) > BYTES_MAX
        ):  # an estimate may be wrong
            raise TooLargeError(self._title)
        return pack(value)
