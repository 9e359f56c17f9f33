"""The grammar of the gateway's routes, shared by the sidecar, the operator and `parti dev`.

A route has a path prefix and states where a request carries its key: in the path segment `{key}`,
or in a header, a query parameter or a cookie. Prefixes match whole segments, and the first route
that matches wins. Every function raises ValueError with a message for the user.
"""

import json
import re
from collections.abc import Iterable, Mapping, Sequence
from enum import StrEnum
from typing import Final, NamedTuple

from parti_common.text.quantities import duration_ms

KEY: Final = "{key}"
ROUTES_MAX: Final = 64
PATH_CHARACTERS_MAX: Final = 512
PATTERN_CHARACTERS_MAX: Final = 512
TIMEOUT_MS_MAX: Final = 24 * 3_600_000
MINTED_KEY_BYTES: Final = 16  # a minted key is this many random bytes, in lower-case hexadecimal

_SEGMENT: Final = re.compile(r"[A-Za-z0-9._~!$&'()*+=:@-]+")
_NAME: Final = re.compile(r"[A-Za-z0-9._-]{1,128}")
_SOURCES: Final = ("header", "query", "cookie")
_SWITCHES: Final = ("mint", "local")
_SAME_SITES: Final = ("Lax", "Strict", "None")
_MINTED_SAMPLES: Final = ("0123456789abcdef" * 2, "fedcba9876543210" * 2)
# The gateway removes or rewrites these headers, so the server could not read the key from them.
_RESERVED_HEADER: Final = re.compile(
    r"parti-.*|connection|content-length|cookie|expect|keep-alive|proxy-connection|te|trailer"
    r"|traceparent|transfer-encoding|upgrade|x-forwarded-for"
)
# A comma ends a pattern only before another option, because `{2,8}` contains one.
_AFTER_PATTERN: Final = re.compile(
    r",\s*(?=(?:header|query|cookie|timeout|sameSite)=|(?:mint|local)(?:[,=]|$))"
)
GRPC_HEALTH_PATH: Final = "/grpc.health.v1.Health/Check"
_METHOD: Final = re.compile(r"/[A-Za-z0-9_.]+/[A-Za-z0-9_]+")


class GatewayProtocol(StrEnum):
    """What the gateway's clients and its server speak. HTTP/1.1 also passes with `GRPC`."""

    HTTP = "http"
    GRPC = "grpc"


class Route(NamedTuple):
    """A validated route. An empty string stands for an absent field."""

    path: str
    header: str = ""
    query: str = ""
    cookie: str = ""
    pattern: str = ""  # a regular expression that the whole key must match
    mint: bool = False  # create a random key for a request that has none
    local: bool = False  # serve in the receiving pod, without a key
    timeout: str = ""  # for the whole response, such as 30s; empty or zero for none
    same_site: str = ""  # the attribute SameSite of a minted cookie; empty for Lax

    @property
    def timeout_ms(self) -> int:
        """The timeout; 0 if there is none."""
        return duration_ms(self.timeout) or 0

    @property
    def segments(self) -> tuple[str, ...]:
        """The segments of the path; none for `/`."""
        return tuple(self.path.split("/")[1:]) if self.path != "/" else ()

    def as_object(self) -> dict[str, str | bool]:
        """Return the route as a JSON object, without absent fields."""
        return {name: value for name, own in ROUTE_FIELDS.items() if (value := getattr(self, own))}


# The attributes of a route, by their names in JSON.
ROUTE_FIELDS: Final = {name.replace("same_site", "sameSite"): name for name in Route._fields}


def route_from_object(fields: object) -> Route:
    """Return the route that a JSON object such as `{"path": "/docs/{key}"}` describes."""
    if not isinstance(fields, Mapping):
        raise ValueError(f"a route must be an object with a path, not {fields!r}")  # noqa: TRY004
    given = {name: value for name, value in fields.items() if value is not None}
    for name, value in given.items():
        if name not in ROUTE_FIELDS:
            raise ValueError(f"a route has no field {name!r}: use {', '.join(ROUTE_FIELDS)}")
        if not isinstance(value, bool if name in _SWITCHES else str):
            expected = "true or false" if name in _SWITCHES else "a string"
            raise ValueError(f"the {name} of a route must be {expected}, not {value!r}")  # noqa: TRY004
    given["path"] = _checked_path(given.get("path", ""))
    route = Route(**{ROUTE_FIELDS[name]: value for name, value in given.items()})
    _check_names(route)
    _check_key_source(route)
    _check_pattern(route)
    _check_timeout(route)
    route = route._replace(same_site=_checked_same_site(route))
    return route if route.timeout_ms else route._replace(timeout="")


def route_from_flag(text: str) -> Route:
    """Return the route for `PATH[,NAME=VALUE]...[,mint][,local]`, such as `/api,header=X-Id`."""
    before, *patterns = re.split(r",\s*pattern=", text.strip(), maxsplit=1)
    path, *options = before.split(",")
    fields: dict[str, object] = {"path": path.strip()}
    if patterns:
        fields["pattern"], *later = _AFTER_PATTERN.split(patterns[0])
        options += [option for part in later for option in part.split(",")]
    for option in options:
        name, equals, value = (part.strip() for part in option.partition("="))
        if name in fields:
            raise ValueError(f"the route {text!r} names {name} twice")
        if name in _SWITCHES and (not equals or value.lower() in {"true", "false"}):
            fields[name] = value.lower() != "false"
        elif name in (*_SOURCES, "timeout", "sameSite") and value:
            fields[name] = value
        else:
            raise ValueError(
                f"the route {text!r} has the invalid option {option!r}: "
                "use header=NAME, query=NAME, cookie=NAME, pattern=REGEX, timeout=30s, "
                "sameSite=None, mint or local"
            )
    return route_from_object(fields)


def routes_from_objects(objects: object) -> tuple[Route, ...]:
    """Return the routes of a JSON list of objects, as in `spec.gateway.routes`."""
    if not isinstance(objects, list | tuple):
        raise ValueError(f"the routes must be a list of objects, not {objects!r}")  # noqa: TRY004
    return _checked_order([route_from_object(fields) for fields in objects])


def routes_from_flags(texts: Iterable[str]) -> tuple[Route, ...]:
    """Return the routes of repeated `--gateway` options."""
    return _checked_order([route_from_flag(text) for text in texts])


def routes_from_json(text: str) -> tuple[Route, ...]:
    """Return the routes of the setting `gateway_routes`; none if it is empty."""
    try:
        objects = json.loads(text) if text.strip() else []
    except (ValueError, RecursionError) as error:
        example = '[{"path": "/docs/{key}"}]'
        raise ValueError(f"{text[:200]!r} is not JSON such as {example}: {error}") from None
    return routes_from_objects(objects)


def routes_to_json(routes: Iterable[Route]) -> str:
    """Return the value of the setting `gateway_routes`."""
    return json.dumps([route.as_object() for route in routes], separators=(",", ":"))


def check_evict_path(path: str) -> str:
    """Return `path` without a final slash, if it has exactly one segment `{key}`."""
    checked = _checked_path(path)
    if KEY not in checked:
        raise ValueError(f"the path {path!r} must contain the segment {KEY}, as /cache/{KEY} does")
    return checked


def check_method(path: str) -> str:
    """Return `path` if it names a gRPC method."""
    if not _METHOD.fullmatch(path):
        raise ValueError(
            f"with the protocol grpc, the path {path[:200]!r} must name a method, as "
            "/shop.Carts/Forget does"
        )
    return path


def check_grpc_routes(routes: Iterable[Route]) -> None:
    """Check that no route reads its key from metadata that is not the application's text."""
    for route in routes:
        name = route.header.lower()
        if name.endswith("-bin") or name.startswith("grpc-"):
            raise ValueError(
                f"the route {route.path} cannot read its key from the metadata {route.header}, "
                "which is binary or belongs to gRPC: choose another name"
            )


def is_method(path: str) -> bool:
    """Return whether the path has the form of a gRPC method's."""
    return _METHOD.fullmatch(path) is not None


def check_hook_path(path: str, routes: Iterable[Route]) -> None:
    """Check that a hook's path, which clients never reach, does not hide a whole route."""
    if not path:
        return
    prefix = [segment for segment in path.partition("?")[0].lower().split("/") if segment]
    for route in routes:
        if _covers(prefix, [segment.lower() for segment in route.segments]):
            raise ValueError(
                f"clients never reach {path}, which hides the route {route.path}: "
                "give the hook a path of its own"
            )


def _covers(prefix: Sequence[str], segments: Sequence[str]) -> bool:
    """Return whether every path that begins with `segments` also matches `prefix`."""
    pairs = zip(prefix, segments, strict=False)
    return len(prefix) <= len(segments) and all(first in {KEY, second} for first, second in pairs)


def _checked_path(path: str) -> str:
    """Return a valid path without its final slash."""
    if not path.startswith("/") or len(path) > PATH_CHARACTERS_MAX:
        raise ValueError(
            f"the path {path[:200]!r} must begin with '/' and have at most "
            f"{PATH_CHARACTERS_MAX} characters, such as /docs/{KEY}"
        )
    if path == "/":
        return path
    segments = path.removesuffix("/").split("/")[1:]
    for segment in segments:
        if segment != KEY and (not _SEGMENT.fullmatch(segment) or segment in {".", "..", "*"}):
            raise ValueError(
                f"the path {path!r} has the invalid segment {segment!r}: use {KEY} or plain ASCII "
                "text; a path is a prefix, so it needs no wildcard"
            )
    if segments.count(KEY) > 1:
        raise ValueError(f"the path {path!r} contains {KEY} more than once")
    return path.removesuffix("/")


def _check_names(route: Route) -> None:
    for source in _SOURCES:
        name = getattr(route, source)
        if name and not _NAME.fullmatch(name):
            raise ValueError(
                f"the route {route.path} has the invalid {source} name {name!r}: "
                "use 1 to 128 ASCII letters, digits, '.', '_' and '-'"
            )
    if _RESERVED_HEADER.fullmatch(re.sub("[._]", "-", route.header.lower())):
        raise ValueError(
            f"the route {route.path} cannot read its key from the header {route.header}, "
            "which the gateway treats specially: choose another header"
        )


def _check_key_source(route: Route) -> None:
    sources = [KEY] if KEY in route.path else []
    sources += [source for source in _SOURCES if getattr(route, source)]
    subject = f"the route {route.path}"
    if route.local:
        if extra := sources + [name for name in ("pattern", "mint") if getattr(route, name)]:
            raise ValueError(f"{subject} is local, so it has no key: remove {extra[0]}")
    elif len(sources) > 1:
        raise ValueError(f"{subject} reads its key from {' and '.join(sources)}: keep only one")
    elif not sources and not route.mint:
        raise ValueError(
            f"{subject} has no key: put {KEY} into its path, or set header, query, cookie, mint "
            "or local"
        )
    elif route.mint and sources == [KEY]:
        raise ValueError(f"{subject} always has a key in its path: remove mint")


def _check_pattern(route: Route) -> None:
    if not route.pattern:
        return
    subject = f"the pattern {route.pattern[:200]!r} of the route {route.path}"
    if len(route.pattern) > PATTERN_CHARACTERS_MAX:
        raise ValueError(f"{subject} has more than {PATTERN_CHARACTERS_MAX} characters")
    try:
        compiled = key_pattern(route)
    except (re.error, ValueError, OverflowError, RecursionError) as error:
        raise ValueError(f"{subject} is not a regular expression: {error}") from None
    if route.mint and not all(map(compiled.fullmatch, _MINTED_SAMPLES)):
        raise ValueError(f"{subject} must accept minted keys, which match [0-9a-f]{{32}}")


def _check_timeout(route: Route) -> None:
    timeout_ms = duration_ms(route.timeout.strip() or "0s")
    if timeout_ms is None or timeout_ms > TIMEOUT_MS_MAX:
        raise ValueError(
            f"the route {route.path} has the invalid timeout {route.timeout[:200]!r}: "
            "use a duration of at most 24h with a unit, such as 500ms, 30s or 1m30s"
        )


def _checked_same_site(route: Route) -> str:
    """Return the route's SameSite in its standard spelling; empty if it has none."""
    same_site = route.same_site.capitalize()
    if same_site and same_site not in _SAME_SITES:
        raise ValueError(
            f"the route {route.path} has the invalid sameSite {route.same_site[:200]!r}: "
            "use Lax, Strict or None"
        )
    if same_site and not (route.mint and route.cookie):
        raise ValueError(
            f"the route {route.path} sets no cookie: remove sameSite, or set both cookie and mint"
        )
    return same_site


def key_pattern(route: Route) -> re.Pattern[str]:
    r"""Compile the route's pattern. `\d` means ASCII digits, since others spell the same number."""
    return re.compile(route.pattern, re.ASCII)


def _checked_order(routes: Sequence[Route]) -> tuple[Route, ...]:
    """Return the routes, unless they are too many or an earlier one hides a later one."""
    if len(routes) > ROUTES_MAX:
        raise ValueError(f"there are {len(routes)} routes, and the limit is {ROUTES_MAX}")
    for position, later in enumerate(routes):
        for earlier in routes[:position]:
            if _covers(earlier.segments, later.segments):
                raise ValueError(
                    f"the route {later.path} is never used, because {earlier.path} comes first "
                    "and matches all its requests: reorder the routes or remove one"
                )
    return tuple(routes)
