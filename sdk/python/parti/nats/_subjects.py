"""Subject templates, and the encoding of keys as subject tokens.

Keys and tokens correspond one to one. The server hashes the token, so any token that a publisher
writes must decode to a key that encodes to the same token. Publishers that fill in `{{key}}` and
the partition hash the key as they write it, so there a token is never decoded.
"""

import re
from typing import Any, Final
from urllib.parse import unquote_to_bytes

PARTITION: Final = "{partition}"
KEY: Final = "{key}"
LITERAL_KEY: Final = "{{key}}"
PARTITION_ID: Final = re.compile(r"\{\{ *\.PartitionID *\}\}")  # as arloliu/parti writes it

_FORBIDDEN: Final = r"\x00-\x20\x7f.*>\udc80-\udcff"  # the last range: bytes that are not UTF-8
_NO_TOKEN: Final = re.compile(f"[{_FORBIDDEN}]")
_ESCAPED: Final = re.compile(f"[%{_FORBIDDEN}]")


def token_of(key: bytes) -> str:
    """Return the key as a token, percent-encoded only if a subject cannot hold it."""
    text = key.decode(errors="surrogateescape")
    return _escaped(text) if _NO_TOKEN.search(text) or _is_escaped(text) else text


def key_of(token: str) -> bytes:
    return unquote_to_bytes(token) if _is_escaped(token) else token.encode()


def is_token(text: str) -> bool:
    return bool(text) and not _NO_TOKEN.search(text)


def _escaped(text: str) -> str:
    return _ESCAPED.sub(lambda found: f"%{ord(found[0]) & 0xFF:02X}", text)


def _is_escaped(token: str) -> bool:
    """Return whether the token is the encoding of a different key; `50%` and `%41` are not."""
    while "%" in token:
        plain = unquote_to_bytes(token).decode(errors="surrogateescape")
        if _escaped(plain) != token:
            return False
        if _NO_TOKEN.search(plain):
            return True
        token = plain
    return False


class Template:
    """A subject with `{key}`, and with `{partition}` if publishers choose the partition.

    Without `{partition}`, the stream's transform inserts it before the key, and the first `*` may
    stand for `{key}`. With it, `{{key}}` is the key without percent-encoding.
    """

    def __init__(self, text: str) -> None:
        tokens = with_plain_placeholders(text.strip()).split(".")
        self.transformed = PARTITION not in tokens
        if self.transformed and KEY not in tokens and "*" in tokens:
            tokens[tokens.index("*")] = KEY
        _check(text, tokens)
        self.is_literal = not self.transformed and bool(re.search(r"\{\{ *key *\}\}", text))
        self.text = self._filled(tokens, PARTITION, LITERAL_KEY if self.is_literal else KEY)
        self._published = tokens
        self._stored = list(tokens)
        if self.transformed:
            self._stored.insert(tokens.index(KEY), PARTITION)
        self._key_at = self._stored.index(KEY) if KEY in tokens else None
        # Publishers that choose the partition may leave dots in keys; those must still match.
        self._key_is_rest = not self.transformed and tokens[-1] == KEY
        # Whether a subject's length tells that the transform was applied to it.
        self.shows_transform = self.transformed and tokens[-1] != ">"
        wild = {PARTITION: "([^.]+)", "*": "[^.]+", ">": ".+"}
        wild[KEY] = wild[">" if self._key_is_rest else "*"]
        self._pattern = re.compile(
            r"\.".join(wild.get(one, re.escape(one)) for one in self._stored)
        )

    @property
    def subjects(self) -> str:
        """The wildcard subject that the stream captures."""
        return self._filled(self._published, "*", ">" if self._key_is_rest else "*")

    def filter(self, partition: int | str) -> str:
        return self._filled(self._stored, str(partition), ">" if self._key_is_rest else "*")

    def one_token_filter(self, partition: int) -> str:
        """Return the filter that arloliu/parti uses, which misses keys with dots."""
        return self._filled(self._stored, str(partition), "*")

    def subject(self, partition: int, key: bytes) -> str:
        """Return the subject to which a record is published."""
        if "*" in self._published or ">" in self._published:
            raise ValueError(f"{self.text} has wildcards that a key does not fill")
        if not self.is_literal:
            return self._filled(self._published, str(partition), token_of(key))
        text = key.decode(errors="surrogateescape")
        if not all(map(is_token, text.split(".") if self._key_is_rest else [text])):
            raise ValueError(
                f"the key {text!r} does not fit into the subject {self.text}: change the key, or "
                f"write {KEY} for publishers and readers, which percent-encodes it"
            )
        return self._filled(self._published, str(partition), text)

    def partition_in(self, subject: str) -> str | None:
        """Return the partition's token in a stored subject, or None if that has another form."""
        found = self._pattern.fullmatch(subject)
        return found[1] if found else None

    def key_in(self, subject: str) -> bytes:
        if (at := self._key_at) is None:
            return b""
        token = subject.split(".", at if self._key_is_rest else -1)[at]
        return key_of(token) if "%" in token and not self.is_literal else token.encode()

    def has_subjects_of(self, other: Template) -> bool:
        """Return whether two templates differ at most in the encoding of keys."""
        return self._published == other._published

    def transform(self, partitions: int) -> dict[str, Any]:
        parts, number = [], 0
        for token in self._published:
            number += token in (KEY, "*")
            if token == KEY:
                parts.append(f"{{{{partition({partitions},{number})}}}}")
            parts.append(f"{{{{wildcard({number})}}}}" if token in (KEY, "*") else token)
        return {"src": self.subjects, "dest": ".".join(parts)}

    @staticmethod
    def _filled(tokens: list[str], partition: str, key: str) -> str:
        return ".".join({PARTITION: partition, KEY: key}.get(token, token) for token in tokens)


def with_plain_placeholders(text: str) -> str:
    """Replace the spellings of arloliu/parti by `{partition}` and `{key}`."""
    return re.sub(r"\{\{ *(\w+) *\}\}", r"{\1}", PARTITION_ID.sub(PARTITION, text))


def _check(text: str, tokens: list[str]) -> None:
    for token in tokens[:-1] if tokens[-1] == ">" else tokens:
        if token not in (KEY, PARTITION, "*") and (not is_token(token) or "{" in token):
            raise ValueError(
                f"invalid subject {text!r}: {token!r} is not a word, *, {KEY} or {PARTITION}"
            )
    if max(tokens.count(KEY), tokens.count(PARTITION)) != 1:
        raise ValueError(f"{text!r} needs one {KEY} or {PARTITION} or both, as in orders.{KEY}")


def includes(wide: str, narrow: str) -> bool:
    """Return whether one filter matches every subject that another matches."""
    outer, inner = wide.split("."), narrow.split(".")
    for one, other in zip(outer, inner, strict=False):
        if one == ">":
            return True
        if other == ">" or one not in ("*", other):
            return False
    return len(outer) == len(inner)


def overlap(first: str, second: str) -> bool:
    """Return whether any subject matches both filters."""
    ones, others = first.split("."), second.split(".")
    for pair in zip(ones, others, strict=False):
        if ">" in pair:
            return True
        if "*" not in pair and pair[0] != pair[1]:
            return False
    return len(ones) == len(others)
