"""Reads files that people write, as Windows, Macs and spreadsheets save them."""

from __future__ import annotations

import codecs
import os
from pathlib import Path

from parti_common.text.user_input import bare

# The mark of UTF-32 begins with that of UTF-16.
_MARKS = (
    (codecs.BOM_UTF8, "utf-8-sig"),
    (codecs.BOM_UTF32_LE, "utf-32"),
    (codecs.BOM_UTF32_BE, "utf-32"),
    (codecs.BOM_UTF16_LE, "utf-16"),
    (codecs.BOM_UTF16_BE, "utf-16"),
)
_WORKBOOKS = (b"PK\x03\x04", b"\xd0\xcf\x11\xe0")  # signatures of .xlsx or .zip, and of .xls


class NotTextError(ValueError):
    """The bytes are no text; the words say where, and what to do about it."""


def typed_path(text: str) -> str:
    """The path without quotes around it and with ~ expanded, unless it exists as it is written."""
    if os.path.lexists(text):
        return text
    return os.path.expanduser(bare(text) or text)  # noqa: PTH111 - keeps "" and unknown homes


def read_text(path: Path) -> str:
    """The text of a file, with line ends as here. Raises OSError and NotTextError."""
    return decode_text(path.read_bytes())


def decode_text(data: bytes) -> str:
    """The same of a file's bytes. Raises NotTextError."""
    if data.startswith(_WORKBOOKS):
        raise NotTextError("this is a workbook or an archive: save it as CSV or plain text")
    encoding = next((name for mark, name in _MARKS if data.startswith(mark)), _unmarked(data))
    try:
        text = data.decode(encoding)
    except UnicodeDecodeError as error:
        line = data.count(b"\n", 0, error.start) + 1
        raise NotTextError(f"line {line} is not in UTF-8: save the file in UTF-8") from error
    return text.replace("\r\n", "\n").replace("\r", "\n")


def _unmarked(data: bytes) -> str:
    """UTF-16 shows by the zeros in it: each letter of English has one."""
    if data[1:2] == b"\0":
        return "utf-16-le"
    return "utf-16-be" if data[:1] == b"\0" else "utf-8"
