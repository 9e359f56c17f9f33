"""Decodes HPACK's Huffman code. Nothing is encoded with it: on loopback, time matters more."""

from typing import Final

from parti_http2.errors import COMPRESSION_ERROR, ProtocolError
from parti_http2.hpack_tables import CODE_BITS

_EOS: Final = 256
_CODE_BITS_MAX: Final = 30


def _symbols_by_code() -> dict[int, int]:
    """Return each symbol by its code. A leading 1 bit in the key marks the code's length."""
    symbols: dict[int, int] = {}
    code = previous_bits = 0
    for bits, symbol in sorted((bits, symbol) for symbol, bits in enumerate(CODE_BITS)):
        code <<= bits - previous_bits
        symbols[1 << bits | code] = symbol
        code, previous_bits = code + 1, bits
    return symbols


_SYMBOLS: Final = _symbols_by_code()
_LENGTHS: Final = sorted(set(CODE_BITS))


def decode_huffman(data: bytes) -> bytes:
    """Return the decoded string. Raises ProtocolError for EOS or invalid padding."""
    decoded: list[int] = []
    pending = pending_bits = at = 0
    while True:
        while pending_bits < _CODE_BITS_MAX and at < len(data):
            pending, pending_bits, at = pending << 8 | data[at], pending_bits + 8, at + 1
        symbol = -1
        for bits in _LENGTHS:
            if bits > pending_bits:
                break
            symbol = _SYMBOLS.get(1 << bits | pending >> (pending_bits - bits), -1)
            if symbol >= 0:
                pending_bits -= bits
                pending &= (1 << pending_bits) - 1
                break
        if symbol < 0:
            break
        if symbol == _EOS:
            raise ProtocolError(COMPRESSION_ERROR, "a Huffman string contains EOS")
        decoded.append(symbol)
    if pending_bits > 7 or pending != (1 << pending_bits) - 1:
        raise ProtocolError(COMPRESSION_ERROR, "a Huffman string has invalid padding")
    return bytes(decoded)
