"""The gateway accepts a request at each limit of its head, and refuses one more by name."""

import pytest

from parti_common.formats import gateway_routes
from parti_common.formats.gateway_routes import ROUTES_MAX, routes_from_flags
from parti_gateway import limits
from parti_gateway.http.routing import key_of
from tests.parti_gateway.http.sample_requests import POST, ROUTES, forwarded, parsed


def find_key(target: str, *headers: str) -> bytes:
    request = parsed(target, *headers)
    bound, key = ROUTES.find(request.target)
    return key_of(bound, request, key)


def read_head(size: int) -> list[bytes]:
    return forwarded([(POST + b"X: ").ljust(size - 4, b"x") + b"\r\n\r\n"])[0]


BOUNDARIES = {
    "key": (limits.KEY_BYTES_MAX, lambda n: find_key(f"/docs/{'k' * n}")),
    "head": (limits.HEAD_BYTES_MAX, read_head),
    "headers": (limits.HEADERS_MAX, lambda n: find_key("/docs/k", *["X: 1"] * (n - 1))),  # and Host
    "parameters": (limits.PARAMETERS_MAX, lambda n: find_key("/q?doc_id=k" + "&a=1" * (n - 1))),
    "cookies": (
        limits.PARAMETERS_MAX,
        lambda n: find_key("/c", "Cookie: sid=k" + ";a=1" * (n - 1)),
    ),
    "routes": (ROUTES_MAX, lambda n: routes_from_flags([f"/r{i}/{{key}}" for i in range(n)])),
    "path": (
        gateway_routes.PATH_CHARACTERS_MAX,
        lambda n: routes_from_flags(["/{key}/".ljust(n, "p")]),
    ),
    "pattern": (
        gateway_routes.PATTERN_CHARACTERS_MAX,
        lambda n: routes_from_flags(["/{key},pattern=" + "p" * n]),
    ),
    "timeout": (
        gateway_routes.TIMEOUT_MS_MAX // 3_600_000,
        lambda n: routes_from_flags([f"/{{key}},timeout={n}h"]),
    ),
}


@pytest.mark.parametrize("case", BOUNDARIES)
def test_the_limit_passes_and_one_more_is_refused_by_name(case: str) -> None:
    limit, attempt = BOUNDARIES[case]
    assert attempt(limit)
    with pytest.raises(Exception, match=rf"\b{limit}h?\b"):
        attempt(limit + 1)
