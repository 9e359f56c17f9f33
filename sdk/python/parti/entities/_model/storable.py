"""Checks that keys, names and values fit into every database."""

from collections.abc import Mapping
from typing import Final

from msgspec import Raw

from parti._arguments import as_text, checked_key
from parti._limits import KEY_BYTES_MAX
from parti.entities import _limits as limits
from parti.entities._model.values.decoding import Reader

LARGE_STATE_REMEDY: Final = "keep a growing dict in a map, and a growing list in a log"
_FIELDS: Final = Reader(dict[str, Raw])


def entity_key(key: object) -> str:
    """Return the key as text; raise if it cannot be routed or stored in every database."""
    if type(key) is str and key.isascii() and 0 < len(key) <= KEY_BYTES_MAX and "\0" not in key:
        return key  # Fast path for the usual key, since this function runs twice for each call.
    if type(key) is bytes and key.isascii() and 0 < len(key) <= KEY_BYTES_MAX and 0 not in key:
        return key.decode()  # the same key, as the worker gets it
    text = as_text(key, "key of an entity")
    if b"\0" in checked_key(text):
        raise ValueError("the key of an entity cannot hold the character NUL")
    return text


def checked_name(name: object, what: str) -> str:
    """Return the name of a kind or a reminder; raise ValueError if it cannot be stored."""
    text = as_text(name, what)
    if not 0 < len(text.encode()) <= limits.NAME_BYTES_MAX or "\0" in text:
        raise ValueError(f"the {what} must have 1 to {limits.NAME_BYTES_MAX} bytes, and no NUL")
    return text


def within_limit(data: bytes, what: str, limit: int = limits.VALUE_BYTES_MAX) -> bytes:
    """Return the data; raise ValueError if it exceeds the size limit."""
    if len(data) > limit:
        raise ValueError(f"the {what} has {len(data)} bytes, the limit is {limit}")
    return data


def state_within_limit(state: bytes) -> bytes:
    """Return a state in MessagePack or JSON; if it is too large, raise ValueError with a field."""
    try:
        return within_limit(state, "state")
    except ValueError as error:
        fields: dict[str, Raw] = _FIELDS.read(state, msgpack=not state.startswith(b"{"))
        raise ValueError(f"{error}: {largest_field(fields)}") from None


def largest_field(fields: Mapping[str, bytes | Raw]) -> str:
    """Return the cause and the remedy of a large state, given its encoded fields."""
    size_bytes, name = max(((len(x), name) for name, x in fields.items()), default=(0, ""))
    return f"its largest field is {name[:80]!r}, with {size_bytes} bytes; {LARGE_STATE_REMEDY}"
