"""Make users' text safe to show, on a terminal and on the live page.

Keys, values and error texts may hold characters that a terminal obeys or that change how their
neighbours are read: escape sequences, line breaks and bidirectional controls. Every character that
is not printable is therefore shown as its escape. The page's `escapes.js` does the same.
"""

import json
import re
from typing import Final

_ESCAPE: Final = re.compile(
    rb"\\(?:[nrt]|x[0-9a-f]{2}|u[0-9a-f]{4}|U00(?:0[0-9a-f]|10)[0-9a-f]{4})"
)


def visible(text: str | bytes, keep: str = "") -> str:
    r"""Return the text with escapes such as `\n`, `\x1b` and `\u202e` for unprintable characters,
    except those in `keep`, and for bytes that are not UTF-8.
    """
    if isinstance(text, bytes):
        text = text.decode(errors="backslashreplace")
    if text.isprintable():
        return text
    return "".join(x if x.isprintable() or x in keep else ascii(x)[1:-1] for x in text)


def originals(shown: str) -> list[bytes]:
    r"""Return the bytes that `visible` shows as this text, if each escape in it stands for one.

    There may be two, because `\x9b` stands for a character and for a byte that is not UTF-8.
    """

    def as_character(escape: re.Match[bytes]) -> bytes:
        return escape[0].decode("unicode_escape").encode(errors="backslashreplace")

    def as_byte(escape: re.Match[bytes]) -> bytes:
        is_byte = escape[0].startswith(rb"\x")
        return bytes.fromhex(escape[0][2:]) if is_byte else as_character(escape)

    found = {_ESCAPE.sub(read, shown.encode()) for read in (as_character, as_byte)}
    return sorted(each for each in found if visible(each) == shown)


def visible_json(document: str) -> str:
    """Return an equal JSON document in which unprintable characters are JSON escapes."""
    if document.replace("\n", "").isprintable():
        return document
    return "".join(x if x.isprintable() or x == "\n" else json.dumps(x)[1:-1] for x in document)
