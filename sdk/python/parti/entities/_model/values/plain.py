"""Ordinary encoding of values as MessagePack and as JSON, without extra type information."""

from __future__ import annotations

from collections import deque
from typing import Any, Final

import msgspec

from parti.entities._model.values.scalars import as_builtin, is_numpy, is_value_type


def to_builtin(value: Any) -> Any:
    """Convert a value that msgspec cannot encode; raise TypeError for unsupported types."""
    if hasattr(value, "model_dump"):  # the value is a pydantic model
        return value.model_dump(mode="json", by_alias=True, round_trip=True)
    if isinstance(value, deque):
        return list(value)
    if (builtin := as_builtin(value)) is not value:
        return builtin
    if is_value_type(type(value)) and not hasattr(value, "get_secret_value"):  # its text is masked
        return str(value)
    remedy = ": annotate it as a list, or call `tolist`" if is_numpy(value) and value.ndim else ""
    raise TypeError(f"a value of type {type(value).__name__} cannot be sent or saved{remedy}")


pack: Final = msgspec.msgpack.Encoder(enc_hook=to_builtin).encode
unpack: Final = msgspec.msgpack.Decoder().decode
to_json: Final = msgspec.json.Encoder(enc_hook=to_builtin).encode
