"""Detect a change of the gateway's routes that gives a request another key. Pure.

During a rolling update, old and new members would send such a request to different owners, so one
document could be open at two servers. The operator and the sidecar share this rule.

A local route has no key and no owner. So its path may get a key, and lose it in a rollback.
"""

from collections.abc import Sequence
from itertools import product, zip_longest

from parti_common.formats.gateway_routes import KEY, Route


def key_change(old: Sequence[Route], new: Sequence[Route]) -> str:
    """Describe a request on whose key the two lists disagree; return "" if there is none."""
    for first, second in product(old, new):
        path = _common_path(first, second)
        was, now = _match(old, path), _match(new, path)
        if was is None or now is None or was.local or now.local:
            continue
        if _key_source(was) != _key_source(now):
            return (
                f"the key of /{'/'.join(path)} changes from {_key_source(was)} to"
                f" {_key_source(now)}, so old and new members would send one key to two servers"
            )
    return ""


def _common_path(first: Route, second: Route) -> list[str]:
    """Return the segments of the most general path that matches both routes, if any path does."""
    pairs = zip_longest(first.segments, second.segments, fillvalue=KEY)
    return [other if one == KEY else one for one, other in pairs]


def _match(routes: Sequence[Route], path: Sequence[str]) -> Route | None:
    """Return the first route that is a prefix of the path."""
    for route in routes:
        pairs = zip(route.segments, path, strict=False)
        if len(route.segments) <= len(path) and all(own in {KEY, given} for own, given in pairs):
            return route
    return None


def _key_source(route: Route) -> str:
    if KEY in route.segments:
        return f"path segment {route.segments.index(KEY) + 1}"
    named = {"header": route.header.lower(), "query": route.query, "cookie": route.cookie}
    sources = (f"the {kind} {name}" for kind, name in named.items() if name)
    return next(sources, "a minted one")
