"""Make users' text safe to show, on a terminal and on the live page.

Keys, values and error texts may hold characters that a terminal obeys or that change how their
neighbours are read: escape sequences, line breaks and bidirectional controls. Every character that
is not printable is therefore shown as its escape. The page's `escapes.js` does the same.
"""

import json


def visible(text: str | bytes, keep: str = "") -> str:
    r"""Return the text with escapes such as `\n`, `\x1b` and `\u202e` for unprintable characters,
    except those in `keep`, and for bytes that are not UTF-8.
    """
    if isinstance(text, bytes):
        text = text.decode(errors="backslashreplace")
    if text.isprintable():
        return text
    return "".join(x if x.isprintable() or x in keep else ascii(x)[1:-1] for x in text)


def visible_json(document: str) -> str:
    """Return an equal JSON document in which unprintable characters are JSON escapes."""
    if document.replace("\n", "").isprintable():
        return document
    return "".join(x if x.isprintable() or x == "\n" else json.dumps(x)[1:-1] for x in document)
