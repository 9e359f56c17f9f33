"""HPACK: a complete decoder, and an encoder that uses no dynamic table.

Without a dynamic table, an encoded block is valid on every connection and in any order, so constant
blocks are encoded once. A field is validated once, when it is decoded, and not at each reference.
"""

import re
from collections.abc import Iterable
from typing import Final

from parti_http2.errors import COMPRESSION_ERROR, ProtocolError
from parti_http2.hpack_tables import STATIC_TABLE
from parti_http2.huffman import decode_huffman

TABLE_BYTES_MAX: Final = 4_096  # the protocol's default
FIELD_OVERHEAD_BYTES: Final = 32
# Starts a connection's first block. After it, no setting of the peer requires another size update.
EMPTY_TABLE_UPDATE: Final = b"\x20"

_INTEGER_SHIFT_MAX: Final = 28
_HUFFMAN_GROWTH_MAX: Final = 4  # no code is longer than four bytes
# A literal of four bytes counts as 33. The rest covers a request's two fields of the static table.
_LIST_BYTES_PER_BYTE_MAX: Final = 10
_SHORT: Final = [bytes([length]) for length in range(0x7F)]  # the lengths that fit one byte
_NAME: Final = re.compile(rb":?[!-9;-@\[-~]+")
_BAD_VALUE: Final = re.compile(rb"[\0\r\n]")
_CONNECTION_SPECIFIC: Final = frozenset(
    {b"connection", b"keep-alive", b"proxy-connection", b"transfer-encoding", b"upgrade"}
)


class Field:
    """A header field. `valid` is whether HTTP/2 allows it (RFC 9113, section 8.2).

    `of_http1` marks the fields that are invalid only because they describe an HTTP/1.1 connection.
    """

    def __init__(self, name: bytes, value: bytes) -> None:
        self.name = name
        self.value = value
        self.size_bytes = len(name) + len(value) + FIELD_OVERHEAD_BYTES
        self.pseudo = name.startswith(b":")
        self.of_http1 = name in _CONNECTION_SPECIFIC or (name == b"te" and value != b"trailers")
        self.valid = (
            _NAME.fullmatch(name) is not None
            and _BAD_VALUE.search(value) is None
            and not self.of_http1
        )
        self._encoded = b""

    def encoded(self) -> bytes:
        """Return the field as `encode_field` does. Fields of the tables are encoded only once."""
        if not self._encoded:
            self._encoded = encode_field(self.name, self.value)
        return self._encoded


_STATIC: Final = [Field(name, value) for name, value in STATIC_TABLE]


class Decoder:
    """Decodes the header blocks of one connection, which must be passed in order."""

    def __init__(self) -> None:
        self._table: list[Field] = []  # newest first
        self._table_bytes = 0
        self._table_bytes_max = TABLE_BYTES_MAX
        self._block = b""
        self._at = 0
        self._string_bytes_max = 0  # a longer encoded string fits neither the list nor the table

    def decode(self, block: bytes, list_bytes_max: int) -> list[Field] | None:
        """Return the block's fields, or None if they exceed the limit. Raises ProtocolError.

        An oversized block is still decoded to its end, to keep the dynamic table in step.
        """
        self._block, self._at = block, 0
        self._string_bytes_max = _HUFFMAN_GROWTH_MAX * max(list_bytes_max, TABLE_BYTES_MAX)
        fields: list[Field] = []
        list_bytes = 0
        while self._at < len(block):
            first = block[self._at]
            if first & 0x80:
                field = self._indexed(self._integer(0x7F))
            elif first & 0x40:
                field = self._literal(0x3F)
                self._table.insert(0, field)
                self._table_bytes += field.size_bytes
                self._evict()
            elif first & 0x20:
                if list_bytes:
                    raise ProtocolError(COMPRESSION_ERROR, "a table size update follows a field")
                self._resize(self._integer(0x1F))
                continue
            else:
                field = self._literal(0x0F)
            list_bytes += field.size_bytes
            if list_bytes <= list_bytes_max:
                fields.append(field)
        self._block = b""
        return fields if list_bytes <= list_bytes_max else None

    def _indexed(self, index: int) -> Field:
        if 0 < index <= len(_STATIC):
            return _STATIC[index - 1]
        if not 0 < index <= len(_STATIC) + len(self._table):
            raise ProtocolError(COMPRESSION_ERROR, f"the header tables have no index {index}")
        return self._table[index - len(_STATIC) - 1]

    def _literal(self, mask: int) -> Field:
        index = self._integer(mask)
        name = self._indexed(index).name if index else self._string()
        return Field(name, self._string())

    def _resize(self, size_bytes: int) -> None:
        if size_bytes > TABLE_BYTES_MAX:
            text = f"a header table of {size_bytes} bytes; the limit is {TABLE_BYTES_MAX}"
            raise ProtocolError(COMPRESSION_ERROR, text)
        self._table_bytes_max = size_bytes
        self._evict()

    def _evict(self) -> None:
        while self._table_bytes > self._table_bytes_max:
            self._table_bytes -= self._table.pop().size_bytes

    def _byte(self) -> int:
        if self._at >= len(self._block):
            raise ProtocolError(COMPRESSION_ERROR, "a header block ends within a field")
        self._at += 1
        return self._block[self._at - 1]

    def _integer(self, mask: int) -> int:
        value = self._byte() & mask
        if value < mask:
            return value
        for shift in range(0, _INTEGER_SHIFT_MAX + 1, 7):
            byte = self._byte()
            value += (byte & 0x7F) << shift
            if byte < 0x80:
                return value
        raise ProtocolError(COMPRESSION_ERROR, "an integer in a header block is too long")

    def _string(self) -> bytes:
        first_at = self._at
        length = self._integer(0x7F)
        end = self._at + length
        if end > len(self._block):
            raise ProtocolError(COMPRESSION_ERROR, "a header block ends within a string")
        data = self._block[self._at : end]
        self._at = end
        if length > self._string_bytes_max:
            return data  # only its size matters, and decoding a megabyte would block other calls
        return decode_huffman(data) if self._block[first_at] & 0x80 else data


def encode_fields(fields: Iterable[tuple[bytes, bytes]]) -> bytes:
    """Return a header block of literal fields that the peer does not add to its table."""
    return b"".join([encode_field(name, value) for name, value in fields])


def encode_field(name: bytes, value: bytes) -> bytes:
    """Return one literal field of a header block."""
    if len(name) < 0x7F and len(value) < 0x7F:
        return b"\x00" + _SHORT[len(name)] + name + _SHORT[len(value)] + value
    return b"\x00" + _string(name) + _string(value)


def fits(block: bytes, list_bytes_max: int) -> bool:
    """Return whether a request's block from this encoder is within a limit of the header list.

    The limit counts 32 bytes more for each field, so the size of the block does not tell.
    """
    if len(block) * _LIST_BYTES_PER_BYTE_MAX <= list_bytes_max:
        return True
    return Decoder().decode(block, list_bytes_max) is not None


def _string(data: bytes) -> bytes:
    if len(data) < 0x7F:
        return bytes([len(data)]) + data
    length = [0x7F]
    rest = len(data) - 0x7F
    while rest >= 0x80:
        length.append(rest & 0x7F | 0x80)
        rest >>= 7
    return bytes([*length, rest]) + data
