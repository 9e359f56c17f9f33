"""Converts a message's headers to and from the serialized `Headers` of `app.proto`.

A protobuf map costs several microseconds each way, as much as the rest of a message. Entries below
128 bytes, such as a `traceparent`, have one-byte lengths and are converted here; protobuf does the
others.
"""

from typing import Final

from google.protobuf.message import DecodeError

from parti_proto import app_pb2

_SHORT_BYTES: Final = 128
_FIELD_1: Final = 0x0A  # the tag of an entry, and of its name
_FIELD_2: Final = 0x12  # the tag of its value
_ENTRY_BYTES_MIN: Final = 6  # three tags and three lengths


def encode_headers(headers: dict[str, str]) -> bytes:
    """Serialize headers. Raises UnicodeEncodeError for text with a lone surrogate."""
    data = b""
    for name_text, value_text in headers.items():
        name, value = name_text.encode(), value_text.encode()
        size = len(name) + len(value) + 4
        if size >= _SHORT_BYTES:
            serialized: bytes = app_pb2.Headers(values=headers).SerializeToString()
            return serialized
        data += bytes((_FIELD_1, size, _FIELD_1, len(name))) + name
        data += bytes((_FIELD_2, len(value))) + value
    return data


def decode_headers(data: bytes) -> dict[str, str] | None:
    """Decode headers, or return None if they are malformed: sidecars relay them unchecked."""
    headers: dict[str, str] = {}
    at = 0
    while at < len(data):
        value_at = _value_of_short_entry(data, at)
        if not value_at:
            return _decode_any(data)
        end = at + 2 + data[at + 1]
        try:
            headers[data[at + 4 : value_at - 2].decode()] = data[value_at:end].decode()
        except UnicodeDecodeError:
            return None
        at = end
    return headers


def _value_of_short_entry(data: bytes, at: int) -> int:
    """Return where the value of the entry at `at` begins; 0 unless it is a plain short entry."""
    if len(data) - at < _ENTRY_BYTES_MIN or data[at] != _FIELD_1 or data[at + 2] != _FIELD_1:
        return 0
    end, value_at = at + 2 + data[at + 1], at + _ENTRY_BYTES_MIN + data[at + 3]
    if data[at + 1] >= _SHORT_BYTES or not value_at <= end <= len(data):
        return 0
    return (
        value_at if data[value_at - 2] == _FIELD_2 and data[value_at - 1] == end - value_at else 0
    )


def _decode_any(data: bytes) -> dict[str, str] | None:
    try:
        return dict(app_pb2.Headers.FromString(data).values)
    except DecodeError:
        return None
