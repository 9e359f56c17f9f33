"""Refuses a state that is too large, without encoding much more of it than the limit."""

from typing import Any, Final

from parti.entities import _limits as limits
from parti.entities._model.storable import LARGE_STATE_REMEDY, state_within_limit
from parti.entities._model.values import sizes
from parti.entities._model.values.codec import Codec
from parti.entities._model.values.conform import Conformer
from parti.entities._model.values.plain import pack

Values = dict[str, Any]

# Encoding stops here. The error for a state that is only a little too large has its exact size.
_PACKED_BYTES_MAX: Final = limits.VALUE_BYTES_MAX + (limits.VALUE_BYTES_MAX >> 3)
_ESTIMATE_BYTES_MAX: Final = 2 * limits.VALUE_BYTES_MAX  # larger models are measured in parts


class BoundedPacker:
    """Encodes the plain form of one kind's states. A flat state has no containers or records."""

    def __init__(self, codecs: dict[str, Codec], hints: dict[str, Any], *, is_flat: bool) -> None:
        self._codecs = codecs
        self._is_flat = is_flat
        self._with_large_models = [x for x, hint in hints.items() if sizes.has_large_models(hint)]
        self._packer = sizes.packer_for(hints.values(), _ESTIMATE_BYTES_MAX)

    def packed(self, values: Values, expected_bytes: int) -> bytes:
        """Return the plain form, or nothing if values need a conversion to have one that fits."""
        for name in self._with_large_models:
            if sizes.estimated_bytes(values.get(name)) > _ESTIMATE_BYTES_MAX:
                refuse_if_too_large(self._codecs, values)
        try:
            if self._is_flat:
                return pack(values)  # which is cheaper, and only copies a long string
            if state := sizes.pack_within(values, expected_bytes, _PACKED_BYTES_MAX, self._packer):
                return state
        except Exception:  # noqa: BLE001 - encoding field by field reports it
            if sizes.estimated_bytes(values) <= limits.VALUE_BYTES_MAX:
                return b""
        refuse_if_too_large(self._codecs, values)
        return b""


def refuse_if_too_large(codecs: dict[str, Codec], values: Values, state: bytes = b"") -> None:
    """Raise ValueError if a state is too large even after the conversion of its values."""
    fields = [(x, values.get(x), codec) for x, codec in codecs.items()]
    if state and all(Conformer().needs_no_conversion([x], y.hint) for _, x, y in fields):
        state_within_limit(state)
    found: dict[str, int] = {}
    for name, value, codec in sorted(fields, key=lambda x: -sizes.estimated_bytes(x[1])):
        room_bytes = limits.VALUE_BYTES_MAX - sum(found.values())
        found[name] = sizes.least_bytes(value, codec, room_bytes)
        if found[name] > room_bytes:
            largest = max(found, key=found.__getitem__)
            raise ValueError(
                f"the state has at least {sum(found.values())} bytes, the limit is "
                f"{limits.VALUE_BYTES_MAX}: its field {largest[:80]!r} has at least "
                f"{found[largest]} bytes; {LARGE_STATE_REMEDY}"
            )
