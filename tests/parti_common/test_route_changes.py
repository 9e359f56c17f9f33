"""Which changes of the gateway's routes give a request another key."""

import contextlib
import random
from itertools import product

import pytest

from parti_common.formats.gateway_routes import routes_from_objects
from parti_common.formats.route_changes import key_change
from tests.support.seeds import chosen_seeds

DOCS = {"path": "/docs/{key}"}
API = {"path": "/api", "header": "X-Tenant"}
PAGES = {"path": "/", "local": True}


@pytest.mark.parametrize(
    ("before", "after", "named"),
    [
        ([API], [{**API, "header": "x-tenant"}], ""),
        ([DOCS], [{**DOCS, "pattern": "[a-z]+$"}, API], ""),
        ([DOCS, API], [API], ""),
        ([API], [{"path": "/api/v2", "header": "X-Tenant"}, API], ""),
        ([API], [{"path": "/api", "query": "tenant"}], "/api changes from the header x-tenant"),
        ([API], [{"path": "/api/{key}"}], "to path segment 2"),
        ([DOCS], [{"path": "/docs/shared/{key}"}, DOCS], "/docs/shared/{key}"),
        ([PAGES], [API, DOCS, PAGES], ""),
        ([API, DOCS, PAGES], [PAGES], ""),
        ([API, PAGES], [{**API, "header": "X-User"}, PAGES], "to the header x-user"),
    ],
)
def test_only_routes_that_disagree_on_a_request_change_its_key(before, after, named):
    change = key_change(routes_from_objects(before), routes_from_objects(after))
    assert (named in change, bool(change)) == (True, bool(named)), change


SOURCES = [{"local": True}, {"local": True}, {"header": "a"}, {"header": "b"}, {"query": "a"}]
REQUESTS = [path for length in range(4) for path in product("abz", repeat=length)]


def random_routes(rng):
    def route():
        segments = rng.choices(["a", "b", "{key}"], k=rng.randrange(4))
        source = {} if "{key}" in segments else rng.choice(SOURCES)
        return {"path": "/" + "/".join(segments), **source}

    while True:
        with contextlib.suppress(ValueError):  # such as a route that an earlier one hides
            return routes_from_objects([route() for _ in range(rng.randint(1, 3))])


def key_of(routes, request):
    """Return where the first matching route finds a request's key; None if it has no owner."""
    for route in routes:
        own = route.segments
        if len(own) <= len(request) and all(x in ("{key}", request[n]) for n, x in enumerate(own)):
            if route.local:
                return None
            return own.index("{key}") if "{key}" in own else (route.header, route.query)
    return None


@pytest.mark.slow
@pytest.mark.seeded
@pytest.mark.parametrize("seed", chosen_seeds(1, new=10))
def test_an_update_is_refused_exactly_if_some_request_has_two_keys(seed):
    rng, verdicts = random.Random(seed), set()
    for _ in range(500):
        old, new = random_routes(rng), random_routes(rng)
        keys = ({key_of(old, each), key_of(new, each)} - {None} for each in REQUESTS)
        verdicts.add(has_two := any(len(each) == 2 for each in keys))
        assert bool(key_change(old, new)) == has_two, (old, new)
    assert verdicts == {True, False}
