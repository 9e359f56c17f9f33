"""Words as people type and copy them: with quotes, spaces and invisible characters around them."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable
from typing import Final

# First and last: as keyboards have them, as English, German, Polish and French print them.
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
_INVISIBLE: Final = "\ufeff\u200b"  # editors and web pages leave these at the ends


def trimmed(text: str) -> str:
    """Without white space around it, also of kinds that nobody sees."""
    return text.strip().strip(_INVISIBLE).strip()


def bare(text: str) -> str:
    """The same without one pair of quotes, which files of variables keep and Word makes anew."""
    text = trimmed(text)
    inside = text[1:-1]
    if inside and text[0] + text[-1] in _QUOTES and not {text[0], text[-1]} & set(inside):
        return trimmed(inside)
    return text


def typed_flags(arguments: Iterable[str], known: Collection[str]) -> list[str]:
    """Give known flags their two hyphens back, of which Word and web pages make a dash."""
    typed = []
    for argument in arguments:
        flag = _DASHES.sub("--", argument, count=1)
        typed.append(flag if flag.partition("=")[0] in known else argument)
    return typed
