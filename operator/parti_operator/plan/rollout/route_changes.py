"""Detect a change of the gateway's routes that gives a request another key. Pure.

During the roll, old and new pods would send such a request to different owners, so one document
could be open at two servers.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from itertools import product, zip_longest
from typing import Any

from parti_common.formats.gateway_routes import KEY, Route, routes_from_json
from parti_operator import names


def key_change_warning(before: Mapping[str, Any], after: Mapping[str, Any]) -> str:
    """Return a warning if the routes of two StatefulSets disagree on a request's key, or ""."""
    old, new = _routes_of(before), _routes_of(after)
    for first, second in product(old, new):
        path = _common_path(first, second)
        was, now = _match(old, path), _match(new, path)
        if was is not None and now is not None and _key_source(was) != _key_source(now):
            return (
                f"gateway.routes: the key of /{'/'.join(path)} changes from {_key_source(was)} to"
                f" {_key_source(now)}. Until all pods and senders are replaced, such requests can"
                " reach two servers: prefer a new path for the new key"
            )
    return ""


def _routes_of(stateful_set: Mapping[str, Any]) -> tuple[Route, ...]:
    """Return the routes in the sidecar's variables; none if they are absent or were damaged."""
    containers = stateful_set["spec"]["template"]["spec"].get("initContainers") or ()
    sidecars = (each for each in containers if each["name"] == names.SIDECAR_CONTAINER)
    values = {row["name"]: row.get("value", "") for each in sidecars for row in each.get("env", ())}
    try:
        return routes_from_json(values.get(names.GATEWAY_ROUTES_VARIABLE, "").replace("$$", "$"))
    except ValueError:
        return ()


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
    return next(sources, "none" if route.local else "a minted one")
