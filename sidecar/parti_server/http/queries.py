"""Parse URL query strings. Invalid values raise PartiError."""

from urllib.parse import unquote_plus

from parti_shard.errors import Reason, refuse

TIMEOUT_MS = 10_000  # the default for `timeout_ms`
# These query parameters must not be repeated with a different value.
_SINGLE = frozenset({"key", "partition", "value", "message", "name", "set", "session", "prefix"})

Query = dict[str, str]


def parse_query(text: str) -> Query:
    """Parse a query string; the last repeated option wins. Four times faster than `parse_qs`."""
    escaped = "%" in text or "+" in text
    query: Query = {}
    for pair in text.split("&"):
        name, _, value = pair.partition("=")
        if escaped:
            name, value = unquote_plus(name), unquote_plus(value, errors="surrogateescape")
        if name in query and name in _SINGLE and query[name] != value:
            refuse(Reason.INVALID_ARGUMENT, f"{name} is given twice, with different values")
        query[name] = value
    return query


def as_bytes(text: str) -> bytes:
    """Return the original bytes of a query value, even if they are not UTF-8."""
    return text.encode(errors="surrogateescape")


def required(query: Query, name: str) -> str:
    if name not in query:
        refuse(Reason.INVALID_ARGUMENT, f"missing {name}")
    return query[name]


def flag(query: Query, name: str) -> bool:
    return query.get(name, "false").lower() in ("true", "yes", "on", "1", "")


def timeout_ms(query: Query, longest_ms: int) -> int:
    given = query.get("timeout_ms")
    return TIMEOUT_MS if given is None else min(max(number(given, "timeout_ms"), 1), longest_ms)


def number(text: str, name: str) -> int:
    # a number of at most 19 digits fits into 64 bits
    if not (text.isascii() and text.isdigit() and len(text) <= 19):
        refuse(Reason.INVALID_ARGUMENT, f"{name} must be a number")
    return int(text)
