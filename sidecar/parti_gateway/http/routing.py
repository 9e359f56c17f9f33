"""Finds a request's route and key.

Two spellings that a server treats as one key must never reach two owners. So percent escapes are
decoded before matching, and every spelling that common servers read differently is refused.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from typing import Final
from urllib.parse import quote_from_bytes, unquote_to_bytes

from parti_common.formats.gateway_routes import KEY, Route, key_pattern
from parti_gateway.http.refusals import invalid, no_route
from parti_gateway.http.requests import FOLD_NAME, Request
from parti_gateway.limits import KEY_BYTES_MAX, PARAMETERS_MAX

_NEEDS_CHECKS: Final = re.compile(rb"[%\\;]|/[/.]")
_AMBIGUOUS_PATH: Final = re.compile(rb"[\\;]|//|%(?:2f|5c|[01][0-9a-f]|7f)", re.IGNORECASE)
_BAD_ESCAPE: Final = re.compile(rb"%(?![0-9a-fA-F]{2})")
_CONTROL: Final = re.compile("[\x00-\x1f\x7f-\x9f]")
_COOKIE_NAME: Final = re.compile(rb"(?:^|[;,\s])([^;,\s=]+)\s*(?==)")
_AMBIGUOUS_COOKIE: Final = re.compile(rb'[\s",\\]')
_LEAVES_SEGMENT: Final = re.compile(rb"%2F|%5C|^\.\.?$")
_KEY: Final = KEY.encode()


class Prefix:
    """A path prefix whose segment `{key}` matches any non-empty segment."""

    def __init__(self, path: str) -> None:
        parts = [each for each in unquote_to_bytes(path).split(b"/") if each]
        pattern = b"".join(b"/([^/]+)" if p == _KEY else b"/" + re.escape(p) for p in parts)
        self.match = re.compile(pattern + b"(?![^/])").match
        self.match_any_case = re.compile(pattern + b"(?![^/])", re.IGNORECASE).match


class BoundRoute:
    """A route with its compiled path and pattern."""

    def __init__(self, route: Route) -> None:
        self.route = route
        self.timeout_ms = route.timeout_ms
        self.prefix = Prefix(route.path)
        self.pattern = key_pattern(route) if route.pattern else None
        self.name = (route.header or route.query or route.cookie).encode()
        self.folded_name = self.name.translate(FOLD_NAME)

    def minted_headers(self, key: bytes) -> bytes:
        """Return the response headers that give a minted key to the client."""
        lines = b"Parti-Key: %b\r\n" % key
        if self.route.cookie:
            lines += b"Set-Cookie: %b=%b; Path=/; HttpOnly; SameSite=Lax\r\n" % (self.name, key)
        return lines


class Hooks:
    """Keeps clients away from the server's hooks. The owner checks, as senders know no hooks."""

    def __init__(self, evict_path: str, partitions_path: str) -> None:
        paths = filter(None, (evict_path, partitions_path))
        self.prefixes = [Prefix(path.partition("?")[0]) for path in paths]
        self._evicts_by_path = KEY in evict_path

    def check(self, head: bytes, encoded_key: bytes) -> None:
        """Raise RefusalError if the request, or the eviction of its key, has a forbidden path."""
        start = head.index(b" ") + 1
        self.check_target(head[start : head.index(b" ", start)])
        if self._evicts_by_path and _LEAVES_SEGMENT.search(encoded_key):
            raise invalid("the key must fit into one path segment, since the server evicts by path")

    def check_target(self, target: bytes) -> None:
        """Raise RefusalError if the target is that of a hook."""
        _, folded = _paths(target)
        if any(prefix.match_any_case(folded) for prefix in self.prefixes):
            raise no_route()


class Routes:
    """The gateway's routes."""

    def __init__(self, routes: Sequence[Route]) -> None:
        self._routes = [BoundRoute(route) for route in routes]

    def find(self, target: bytes) -> tuple[BoundRoute, bytes]:
        """Return the route, and the decoded key if it is in the path. Raises RefusalError."""
        path, folded = _paths(target)
        for bound in self._routes:
            if found := bound.prefix.match(path):
                return bound, found[1] if found.lastindex else b""
            # A server that ignores case would serve this path, so a later route must not get it.
            if bound.prefix.match_any_case(folded):
                break
        raise no_route()


def _paths(target: bytes) -> tuple[bytes, bytes]:
    """Return the decoded path, and the same with its case folded if it may be beyond ASCII."""
    path = target.partition(b"?")[0]
    if not _NEEDS_CHECKS.search(path):
        return path, path
    if _AMBIGUOUS_PATH.search(path):
        raise invalid(r"the path contains //, \, ;, an encoded slash or a control character")
    decoded = decoded_text(path)
    if not {b".", b".."}.isdisjoint(decoded.split(b"/")):
        raise invalid("the path contains a dot segment")
    return decoded, decoded.decode(errors="replace").upper().casefold().encode()


def decoded_text(text: bytes) -> bytes:
    """Return the text with its percent escapes decoded. Raises RefusalError."""
    if b"%" not in text:
        return text
    if _BAD_ESCAPE.search(text):
        raise invalid("a percent sign is not followed by two hexadecimal digits")
    return unquote_to_bytes(text)


def key_of(bound: BoundRoute, request: Request, from_path: bytes) -> bytes:
    """Return the request's key; empty if the route is local or mints one. Raises RefusalError."""
    key = from_path
    if bound.name:
        read: Callable[[BoundRoute, Request], list[bytes]]
        read = _in_header if bound.route.header else _in_query if bound.route.query else _in_cookie
        values = read(bound, request)
        if len(values) > 1:
            raise invalid(f"{_source(bound)} is repeated")
        key = values[0] if values else b""
        if not key and (values or not bound.route.mint):
            raise invalid(f"{_source(bound)} is missing or empty")
    if key:
        check_key(bound, key)
    return key


def encoded_key(key: bytes) -> bytes:
    """Return the key as the server and the owner get it."""
    return key if key.isalnum() else quote_from_bytes(key, safe="").encode()


def _source(bound: BoundRoute) -> str:
    route = bound.route
    kind = "header" if route.header else "query parameter" if route.query else "cookie"
    return f"the {kind} {bound.name.decode()}"


def check_key(bound: BoundRoute, key: bytes) -> None:
    """Raise RefusalError unless the decoded key is valid on this route."""
    if len(key) > KEY_BYTES_MAX:
        raise invalid(f"the key has {len(key)} bytes, and the limit is {KEY_BYTES_MAX}")
    try:
        text = key.decode()
    except UnicodeDecodeError:
        raise invalid("the key is not valid UTF-8") from None
    if _CONTROL.search(text):
        raise invalid("the key contains a control character")
    if bound.pattern is not None and not bound.pattern.fullmatch(text):
        raise invalid(f"the key does not match the pattern {bound.route.pattern}")


def _in_header(bound: BoundRoute, request: Request) -> list[bytes]:
    if bound.folded_name in request.options:
        raise invalid(f"the Connection header names {_source(bound)}")
    values: list[bytes] = []
    for folded, name, value in request.fields:
        if folded == bound.folded_name:
            if name.lower() != bound.name.lower():
                raise invalid(f"another name resembles {_source(bound)}")
            values += map(decoded_text, value.split(b",", 1))  # proxies join repeated headers
    return values


def _in_query(bound: BoundRoute, request: Request) -> list[bytes]:
    query = request.target.partition(b"?")[2]
    if b";" in query:
        raise invalid("the query contains ;, at which some servers split it")
    if query.count(b"&") >= PARAMETERS_MAX:
        raise invalid(f"the query has more than {PARAMETERS_MAX} parameters")
    values = []
    for pair in query.replace(b"+", b" ").split(b"&"):
        name, _, value = pair.partition(b"=")
        if _is_named(bound, name, unquote_to_bytes(name)):
            values.append(decoded_text(value))
    return values


def _in_cookie(bound: BoundRoute, request: Request) -> list[bytes]:
    lines = [value for folded, _, value in request.fields if folded == b"cookie"]
    if len(lines) > 1 or b"cookie" in request.options:
        raise invalid("the Cookie header is repeated, or named in the Connection header")
    line = lines[0] if lines else b""
    if line.count(b"=") + line.count(b";") > 2 * PARAMETERS_MAX:
        raise invalid(f"the request has more than {PARAMETERS_MAX} cookies")
    pairs = (pair.strip(b" \t").partition(b"=") for pair in line.split(b";"))
    values = [decoded_text(value) for name, _, value in pairs if name == bound.name]
    # Some servers also split cookies at commas and spaces, or decode their names.
    readings = sum(_is_named(bound, name, name) for name in _COOKIE_NAME.findall(line))
    if readings != len(values) or any(map(_AMBIGUOUS_COOKIE.search, values)):
        raise invalid(f"{_source(bound)} must be separated by ; and have no quotes or spaces")
    return values


def _is_named(bound: BoundRoute, raw: bytes, name: bytes) -> bool:
    """Return whether `name` is the key's name. Raises RefusalError if `raw` merely resembles it."""
    if name == bound.name:
        return True
    if len(raw) < len(bound.name):
        return False
    # PHP and Express read `a[]`, `[a]` and ` a` as `a`; PHP also reads a space or `[` as `_`.
    loose = unquote_to_bytes(raw).partition(b"\0")[0].strip(b" []").translate(FOLD_NAME)
    if bound.folded_name in (re.split(rb"[\[\]]", loose)[0], re.sub(rb"[ \[]", b"-", loose)):
        raise invalid(f"another name resembles {_source(bound)}")
    return False
