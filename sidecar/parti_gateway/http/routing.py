"""Finds a request's route and key.

Two spellings that a server treats as one key must never reach two owners. So percent escapes are
decoded before matching, and a spelling is refused if common servers would find different routes or
keys in it.
"""

import re
from collections.abc import Sequence
from typing import Final
from urllib.parse import quote_from_bytes, unquote_to_bytes

from parti_common.formats.gateway_routes import KEY, Route, key_pattern
from parti_gateway.http.refusals import RefusalError, invalid, no_route
from parti_gateway.http.requests import FOLD_NAME, Request
from parti_gateway.limits import KEY_BYTES_MAX, PARAMETERS_MAX

_NEEDS_CHECKS: Final = re.compile(rb"[%\\;]|/[/.]")
_NEVER_IN_A_PATH: Final = re.compile(rb"\\|%(?:5c|[01][0-9a-f]|7f)", re.IGNORECASE)
_AMBIGUOUS_PATH: Final = re.compile(rb";|//|%2[fF]")
_ENCODED_SLASH: Final = re.compile(rb"%2[fF]")
# In a decoded path, which has no control characters, these stand for `%2F` and for a literal `;`.
_SLASH: Final = b"\x00"
_SEMICOLON: Final = b"\x01"
# What servers remove as parameters: the rest of the segment, after or before decoding, or all.
_PARAMETERS: Final = [re.compile(rb"\x01" + rest) for rest in (rb"[^/\x00]*", rb"[^/]*", rb".*")]
_AUTHORITY: Final = re.compile(rb"^//++[^/]*")  # a URL parser reads `//a/b` as the host a and /b
_SLASHES: Final = re.compile(rb"//+")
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
        pattern = b"".join([b"/([^/]+)" if p == _KEY else b"/" + re.escape(p) for p in parts])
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
        self.key_header = self.folded_name if route.header else b""
        # Only a path's key is known to be no credential, so the statistics show no other.
        self.has_secret_keys = bool(self.name or route.mint)

    def minted_headers(self, key: bytes, request: Request) -> bytes:
        """Return the response headers that give a minted key to the client."""
        lines = b"Parti-Key: %b\r\n" % key
        return lines + self.set_cookie(key, request) if self.route.cookie else lines

    def set_cookie(self, key: bytes, request: Request) -> bytes:
        """Return the header that sets the route's cookie, or deletes it if `key` is empty."""
        same_site = (self.route.same_site or "Lax").encode()
        is_secure = request.came_by_https or same_site == b"None"  # browsers drop it otherwise
        rest = same_site + (b"" if key else b"; Max-Age=0") + (b"; Secure" if is_secure else b"")
        return b"Set-Cookie: %b=%b; Path=/; HttpOnly; SameSite=%b\r\n" % (self.name, key, rest)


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
        for path in _readings(target.partition(b"?")[0]):
            folded = _folded(path)
            if any(prefix.match_any_case(folded) for prefix in self.prefixes):
                raise no_route()


class Routes:
    """The gateway's routes."""

    def __init__(self, routes: Sequence[Route]) -> None:
        self._routes = [BoundRoute(route) for route in routes]

    def find(self, target: bytes) -> tuple[BoundRoute, bytes]:
        """Return the route, and the decoded key if it is in the path. Raises RefusalError."""
        path = target.partition(b"?")[0]
        if not _NEEDS_CHECKS.search(path):
            found = self._match(path, path)
        else:
            found, *others = {self._match(each, _folded(each)) for each in _readings(path)}
            if others:
                raise invalid("the route or the key depends on how a server reads //, ; or %2F")
        if found is None:
            raise no_route()
        return found

    def _match(self, path: bytes, folded: bytes) -> tuple[BoundRoute, bytes] | None:
        for bound in self._routes:
            if found := bound.prefix.match(path):
                return bound, found[1] if found.lastindex else b""
            # A server that ignores case would serve this path, so a later route must not get it.
            if bound.prefix.match_any_case(folded):
                break
        return None


def _readings(path: bytes) -> set[bytes]:
    """Return the decoded path in each form that common servers route by. Raises RefusalError."""
    if not _NEEDS_CHECKS.search(path):
        return {path}
    if _NEVER_IN_A_PATH.search(path):
        raise invalid("the path contains a backslash or a control character")
    marked = decoded_text(_ENCODED_SLASH.sub(_SLASH, path).replace(b";", _SEMICOLON))
    readings = {marked.replace(_SEMICOLON, b";")}
    if _AMBIGUOUS_PATH.search(path):
        readings |= {pattern.sub(b"", marked) for pattern in _PARAMETERS}
        readings |= {each.replace(_SLASH, b"/") for each in readings}
        readings |= {_AUTHORITY.sub(b"", each) for each in readings}
        readings |= {_SLASHES.sub(b"/", each) for each in readings}
    if any(not {b".", b".."}.isdisjoint(each.split(b"/")) for each in readings):
        raise invalid("the path contains a dot segment")
    return readings


def _folded(path: bytes) -> bytes:
    """Return the path with its case folded, if it has letters beyond ASCII."""
    return path if path.isascii() else path.decode(errors="replace").upper().casefold().encode()


def decoded_text(text: bytes) -> bytes:
    """Return the text with its percent escapes decoded. Raises RefusalError."""
    if b"%" not in text:
        return text
    if _BAD_ESCAPE.search(text):
        raise invalid("a percent sign is not followed by two hexadecimal digits")
    return unquote_to_bytes(text)


def key_of(bound: BoundRoute, request: Request, from_path: bytes) -> bytes:
    """Return the request's key. Raises RefusalError.

    It is empty if the route is local, if it must mint one, or if a preflight has none.
    """
    key, route = from_path, bound.route
    if route.cookie:
        key = _key_in_cookie(bound, request)
    elif bound.name:
        values = _in_header(bound, request) if route.header else _in_query(bound, request)
        key = _only_key(bound, values)
    elif key:
        check_key(bound, key)
    if not key and bound.name and not route.mint and not request.is_preflight:
        raise invalid(f"{_source(bound)} is missing or empty")
    return key


def _only_key(bound: BoundRoute, values: list[bytes]) -> bytes:
    if len(values) > 1:
        comma = ", or has a comma instead of %2C" if bound.route.header else ""
        raise invalid(f"{_source(bound)} is repeated{comma}")
    if not values or not values[0]:
        return b""
    check_key(bound, values[0])
    return values[0]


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
    if query.count(b"&") + query.count(b";") >= PARAMETERS_MAX:
        raise invalid(f"the query has more than {PARAMETERS_MAX} parameters")
    values = _in_parameters(bound, query)
    if b";" in query and values != _in_parameters(bound, query.replace(b";", b"&")):
        raise invalid("the key depends on whether a server splits the query at ;")
    return values


def _in_parameters(bound: BoundRoute, query: bytes) -> list[bytes]:
    values = []
    for pair in query.replace(b"+", b" ").split(b"&"):
        name, _, value = pair.partition(b"=")
        if _is_named(bound, name, unquote_to_bytes(name)):
            values.append(decoded_text(value))
    return values


def _key_in_cookie(bound: BoundRoute, request: Request) -> bytes:
    # A logout may leave an empty cookie, also beside a new one that has another path.
    raw_values = set(_in_cookie(bound, request)) - {b"", b'""'}
    try:
        return _only_key(bound, [_decoded_cookie(bound, each) for each in raw_values])
    except RefusalError as refusal:
        if bound.route.mint:  # the browser would send the same cookie with every later request
            refusal.headers = bound.set_cookie(b"", request).decode()
        raise


def _decoded_cookie(bound: BoundRoute, raw: bytes) -> bytes:
    value = decoded_text(raw)
    if _AMBIGUOUS_COOKIE.search(value):
        raise invalid(f"{_source(bound)} must have no quotes, commas or spaces")
    return value


def _in_cookie(bound: BoundRoute, request: Request) -> list[bytes]:
    lines = request.values_of(b"cookie")
    if len(lines) > 1 or b"cookie" in request.options:
        raise invalid("the Cookie header is repeated, or named in the Connection header")
    line = lines[0] if lines else b""
    if line.count(b"=") + line.count(b";") > 2 * PARAMETERS_MAX:
        raise invalid(f"the request has more than {PARAMETERS_MAX} cookies")
    pairs = [pair.strip(b" \t").partition(b"=") for pair in line.split(b";")]
    values = [value for name, _, value in pairs if name == bound.name]
    # Some servers also split cookies at commas and spaces, or decode their names.
    readings = sum(_is_named(bound, name, name) for name in _COOKIE_NAME.findall(line))
    if readings != len(values):
        raise invalid(f"{_source(bound)} must be separated from other cookies by ;")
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
