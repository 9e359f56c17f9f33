"""The grammar of the gateway's routes."""

import re

import pytest

from parti_common.formats.gateway_routes import (
    ROUTES_MAX,
    Route,
    check_evict_path,
    route_from_flag,
    routes_from_flags,
    routes_from_json,
    routes_from_objects,
    routes_to_json,
)


@pytest.mark.parametrize(
    ("flag", "route"),
    [
        ("/docs/{key}", Route("/docs/{key}")),
        ("/, header=X-Tenant", Route("/", header="X-Tenant")),
        ("/a,cookie=sid,mint", Route("/a", cookie="sid", mint=True)),
        ("/a,pattern=.{2,40},query=q,mint=True", Route("/a", "", "q", "", ".{2,40}", mint=True)),
        ("/{key},pattern=a{1,2},timeout=3s", Route("/{key}", pattern="a{1,2}", timeout="3s")),
        ("/{key},timeout=0s", Route("/{key}")),
        (
            "/a,cookie=c,mint,pattern=.+,sameSite=none",
            Route("/a", cookie="c", pattern=".+", mint=True, same_site="None"),
        ),
        ("/static,local", Route("/static", local=True)),
    ],
)
def test_a_flag_and_its_json_give_the_same_route(flag, route):
    assert route_from_flag(flag) == route
    assert routes_from_json(routes_to_json([route])) == (route,)


@pytest.mark.parametrize(
    ("flags", "named"),
    [
        (["docs/{key}"], "docs/{key}"),
        (["/a//{key}"], "''"),
        (["/../{key}"], "'..'"),
        (["/a/{id}"], "{id}"),
        (["/a/*,local"], "wildcard"),
        (["/{key}/{key}"], "more than once"),
        (["/a"], "no key"),
        (["/{key},query=q"], "{key} and query"),
        (["/{key},mint"], "remove mint"),
        (["/a,local,cookie=c"], "remove cookie"),
        (["/a,header=Parti_Key"], "Parti_Key"),
        (["/a,header=a b"], "a b"),
        (["/a,header=a,header=b"], "twice"),
        *(([f"/{{key}},timeout={each}"], repr(each)) for each in ("30", "25h", "-1s", "1.500s")),
        (["/{key},timeout=3 weeks"], "3 weeks"),
        (["/a,cookie=c,mint,sameSite=off"], "'off'"),
        (["/a,cookie=c,sameSite=None"], "sets no cookie"),
        (["/a,mint,sameSite=None"], "sets no cookie"),
        (["/a,heder=a"], "heder"),
        (["/{key},pattern=("], "regular expression"),
        (["/a,mint,pattern=[0-9]+"], "minted"),
        (["/{key}", "/static,local"], "/static is never used"),
        ([f"/r{n}/{{key}}" for n in range(ROUTES_MAX + 1)], "limit"),
    ],
)
def test_an_invalid_route_is_refused_with_its_cause(flags, named):
    with pytest.raises(ValueError, match=re.escape(named)):
        routes_from_flags(flags)


@pytest.mark.parametrize(
    ("objects", "named"),
    [({}, "list"), (["/a"], "object"), ([{"paht": "/"}], "paht"), ([{"mint": "yes"}], "yes")],
)
def test_objects_of_the_wrong_shape_are_refused(objects, named):
    with pytest.raises(ValueError, match=named):
        routes_from_objects(objects)


@pytest.mark.parametrize("text", ["90s", "1m30s", "1.5m", "1 min 30 s", "90000ms", "90S"])
def test_every_spelling_of_a_timeout_gives_the_same_duration(text):
    assert route_from_flag(f"/{{key}},timeout={text}").timeout_ms == 90_000


def test_a_route_without_a_timeout_has_only_the_fields_that_released_sidecars_know():
    assert routes_to_json(routes_from_flags(["/{key},timeout=0s"])) == '[{"path":"/{key}"}]'


def test_the_evict_path_needs_the_key():
    assert check_evict_path("/cache/{key}/") == "/cache/{key}"
    with pytest.raises(ValueError, match="/cache"):
        check_evict_path("/cache")
