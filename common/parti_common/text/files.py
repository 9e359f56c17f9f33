"""Read text files in the encodings and line endings that editors and spreadsheets produce."""

from __future__ import annotations

import codecs
import os
from pathlib import Path

from parti_common.text.user_input import bare

# UTF-32 comes first because its byte order mark begins with that of UTF-16.
_MARKS = (
    (codecs.BOM_UTF8, "utf-8-sig"),
    (codecs.BOM_UTF32_LE, "utf-32"),
    (codecs.BOM_UTF32_BE, "utf-32"),
    (codecs.BOM_UTF16_LE, "utf-16"),
    (codecs.BOM_UTF16_BE, "utf-16"),
)
_WORKBOOKS = (b"PK\x03\x04", b"\xd0\xcf\x11\xe0")  # signatures of .xlsx or .zip, and of .xls


class NotTextError(ValueError):
    """The bytes cannot be decoded as text. The message names the position and the remedy."""


def typed_path(text: str) -> str:
    """Return the path without surrounding quotes and with ~ expanded, unless it exists as given."""
    if os.path.lexists(text):
        return text
    return os.path.expanduser(bare(text) or text)  # noqa: PTH111 - keeps "" and unknown homes


def read_text(path: Path) -> str:
    """Return a file's text with newlines normalized. Raises OSError and NotTextError."""
    return decode_text(path.read_bytes())


def decode_text(data: bytes) -> str:
    """Decode UTF-8, UTF-16 or UTF-32 and normalize newlines. Raises NotTextError."""
    if data.startswith(_WORKBOOKS):
        raise NotTextError("this is a workbook or an archive: save it as CSV or plain text")
    encoding = next((name for mark, name in _MARKS if data.startswith(mark)), _guess_encoding(data))
    try:
        text = data.decode(encoding)
    except UnicodeDecodeError as error:
        line = data.count(b"\n", 0, error.start) + 1
        raise NotTextError(f"line {line} is not in UTF-8: save the file in UTF-8") from error
    return text.replace("\r\n", "\n").replace("\r", "\n")


def _guess_encoding(data: bytes) -> str:
    """Guess the encoding without a byte order mark: ASCII in UTF-16 contains zero bytes."""
    if data[1:2] == b"\0":
        return "utf-16-le"
    return "utf-16-be" if data[:1] == b"\0" else "utf-8"
