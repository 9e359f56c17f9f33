"""Clean up typed or pasted input: quotes, typographic dashes and invisible characters."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable
from typing import Final

# Pairs of opening and closing quotes: ASCII, English, German, Polish and French.
_QUOTES: Final = frozenset(
    (
        '""',
        "''",
        "\u201c\u201d",
        "\u2018\u2019",
        "\u201e\u201c",
        "\u201a\u2018",
        "\u201e\u201d",
        "\xab\xbb",
        "\u201d\u201d",
    )
)
_DASHES: Final = re.compile("^[-\u2010-\u2015\u2212]{1,2}(?=[a-z])")
_TYPESET_FLAG: Final = re.compile("[\u2010-\u2015\u2212]+[a-z]")
_INDENT: Final = re.compile(r"^(?:[^\S\n]|-(?=[^\S\n]))+", re.MULTILINE)
_AFTER_NAME: Final = re.compile(r"^( *(?:- +)*[\w-]+)[^\S\n]*:[^\S\n]+", re.MULTILINE)
_ODD_SPACE: Final = re.compile(r"[^\S\n ]")
# Invisible characters that editors and web pages leave around pasted text.
_INVISIBLE: Final = "\ufeff\u200b"


def trimmed(text: str) -> str:
    """Strip surrounding whitespace, byte order marks and zero-width spaces."""
    return text.strip().strip(_INVISIBLE).strip()


def bare(text: str) -> str:
    """Strip surrounding whitespace and one pair of quotes, as env files and Word leave them."""
    text = trimmed(text)
    inside = text[1:-1]
    if inside and text[0] + text[-1] in _QUOTES and not {text[0], text[-1]} & set(inside):
        return trimmed(inside)
    return text


def typed_flags(arguments: Iterable[str], known: Collection[str]) -> list[str]:
    """Return the arguments with `--` restored on known flags that begin with a single dash."""
    typed = []
    for argument in arguments:
        flag = _DASHES.sub("--", argument, count=1)
        typed.append(flag if flag.partition("=")[0] in known else argument)
    return typed


def has_typeset_dash(argument: str) -> bool:
    """Return whether the argument looks like a flag whose hyphens became a typographic dash."""
    return _TYPESET_FLAG.match(argument) is not None


def with_plain_spaces(yaml_text: str) -> str:
    """Replace tabs and non-breaking spaces in YAML's indentation and after its keys by spaces.

    Word and browsers insert them. Values are left unchanged.
    """
    if not _ODD_SPACE.search(yaml_text):
        return yaml_text
    indented = _INDENT.sub(lambda found: re.sub(r"\s", " ", found[0]), yaml_text)
    return _AFTER_NAME.sub(r"\1: ", indented)
