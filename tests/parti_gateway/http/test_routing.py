"""Routes and keys: spellings that a server reads as one key get one key, or are refused."""

import itertools
import posixpath
import random
import re
from contextlib import suppress
from http.cookies import CookieError, SimpleCookie
from urllib.parse import parse_qs, unquote

import h11
import pytest

from parti_gateway.http.refusals import RefusalError
from parti_gateway.http.routing import Hooks, key_of
from tests.parti_gateway.http.sample_requests import ROUTES, parsed

SEEDS = range(6_000)


def routed(target: str, *headers: str) -> tuple[str, str] | int:
    """Return the route's path and the key, or the status of the refusal."""
    try:
        request = parsed(target, *headers)
        bound, key = ROUTES.find(request.target)
        return bound.route.path, key_of(bound, request, key).decode()
    except RefusalError as refusal:
        return refusal.status


@pytest.mark.parametrize(
    ("sent", "path", "key"),
    [
        (["/docs/Ab"], "/docs/{key}", "Ab"),
        (["/%64ocs/%41+b/more?x=;"], "/docs/{key}", "A+b"),
        (["/docs/%2541"], "/docs/{key}", "%41"),
        (["/docs/%c3%A4"], "/docs/{key}", "\xe4"),
        (["/n/70"], "/n/{key}", "70"),
        (["/h/x", "x-tenant:  a%20b "], "/h", "a b"),
        (["/q?x=1&d%6Fc_id=a+b%2B"], "/q", "a b+"),
        (["/c", "Cookie: xsid=1; sid=a=b;other=2"], "/c", "a=b"),
        (["/m"], "/m", ""),
        (["/m?id="], "/m", ""),
        (["/docs/a%3Bb/c%2Fd//e;f=g"], "/docs/{key}", "a;b"),
        (["/h//x;y", "X-Tenant: a"], "/h", "a"),
        (["//x/y"], "/", ""),
        (["/q?doc_id=a&x=1;2"], "/q", "a"),
        (["/c", "Cookie: sid=; sid=a; sid=a"], "/c", "a"),
        (["/docs"], "/", ""),
        (["/docsx/a"], "/", ""),
        (["/.well-known/x"], "/", ""),
    ],
)
def test_a_request_gets_its_route_and_decoded_key(sent, path, key):
    assert routed(*sent) == (path, key)


@pytest.mark.parametrize(
    "sent",
    [
        *(
            [f"/docs/{key}"]
            for key in ("/a", "./a", "x/../a", "%2e%2E/a", "a\\b", "a%5cb", "a;v=1")
        ),
        *([f"/docs/{key}"] for key in ("a%2Fb", "a%00", "%C2%85", "%ff", "%4", "%zz", "a" * 1025)),
        ["/x/../docs/a"],
        ["//docs/a"],
        ["/n/007"],
        ["/n/7%0A"],
        ["/n/1%D9%A7"],
        ["/h"],
        ["/h", "X-Tenant:"],
        ["/h", "X-Tenant: a", "x-tenant: a"],
        ["/h", "X-Tenant: a,b"],
        ["/h", "X-Tenant: a", "X_Tenant: b"],
        ["/h", "X.Tenant: b"],
        ["/h", "X-Tenant: a", "Connection: X-Tenant"],
        ["/q"],
        ["/q?doc_id=a&doc_id=b"],
        ["/q?doc_id=a&x=1;doc_id=b"],
        *(
            [f"/q?doc_id=a&{name}=b"]
            for name in ("Doc_Id", "doc.id", "doc+id", "doc_id[]", "doc[id")
        ),
        ["/q?" + "&" * 1000 + "doc_id=a"],
        ["/docs/a;v=1/b"],
        ["/docs;v=1/a"],
        ["/docs%2Fa"],
        ["/docs/a/..;v=1/b"],
        ["/docs/a/..%2Fb"],
        ["//host/docs/a"],
        ["/c", "Cookie: sid=a; sid=b"],
        ["/c", "Cookie: sid=a", "Cookie: x=1"],
        ["/c", 'Cookie: sid="a"'],
        ["/c", "Cookie: sid=a; x=1, sid=b"],
        ["/c", "Cookie: sid=a; x=1 sid=b"],
        ["/c", "Cookie: sid=a; sid =b"],
        ["/c", "Cookie: sid=a; %73id=b"],
        ["/c", "Cookie: sid=a; SID=b"],
    ],
    ids=lambda sent: " ".join(sent)[:50],
)
def test_an_ambiguous_or_invalid_key_gets_400(sent):
    assert routed(*sent) == 400


@pytest.mark.parametrize("target", ["/DOCS/a", "/doc%C5%BF/a"])
def test_another_case_does_not_fall_through_to_a_local_route(target):
    assert routed(target) == 404


def as_the_server_reads(target: str, *headers: str) -> h11.Request:
    parser = h11.Connection(h11.SERVER)
    parser.receive_data(parsed(target, *headers).forwarded(b"caller") + b"\r\n")
    return parser.next_event()


def spelled(draw: random.Random, words: list[str]) -> str:
    return "".join(draw.choices(words, k=draw.randint(1, 6)))


@pytest.mark.slow
def test_no_path_reaches_a_document_under_another_key():
    words = [
        "/docs/",
        "/docs/",
        "/",
        "a",
        "A",
        "%61",
        ".",
        "%2e",
        "%2F",
        "\\",
        ";",
        "%25",
        "/DOCS",
        "?",
    ]
    keyed = 0
    for seed in SEEDS:
        target = "/" + spelled(random.Random(seed), words).removeprefix("/")
        if isinstance(found := routed(target), int):
            continue
        # The most lenient server: it decodes, drops parameters, normalises and ignores case.
        path = as_the_server_reads(target).target.decode().partition("?")[0]
        path = unquote("/".join(part.partition(";")[0] for part in path.split("/")))
        first, key, *_ = [*posixpath.normpath(path.replace("\\", "/")).strip("/").split("/"), ""]
        assert found[1] == (key if first.lower() == "docs" else ""), f"seed {seed}: {target}"
        keyed += bool(found[1])
    assert keyed > len(SEEDS) // 50


def segments_by_every_server(path: str):
    """Yield the path's segments for each order and choice of what servers do before they route."""
    steps = (
        lambda each: each.replace("%2F", "/"),
        lambda each: re.sub(";[^/]*", "", each),
        lambda each: each.partition(";")[0],
        lambda each: re.sub("/+", "/", each),
    )
    for start in (path, re.sub("^//+[^/]*", "", path)):
        for count in range(len(steps) + 1):
            for chosen in itertools.permutations(steps, count):
                read = start
                for step in chosen:
                    read = step(read)
                yield [*map(unquote, read.split("/")[1:]), "", "", ""]


@pytest.mark.slow
def test_a_relaxed_path_reaches_no_other_route_key_or_hook():
    words = ["/docs", "/docs/a", "/cache", "/a", "/", "/", "%2F", ";", ";v", "/..", "b"]
    hooks, relaxed = Hooks("/cache/{key}", "/docs/a/cache"), 0
    for seed in SEEDS:
        path = "/" + spelled(random.Random(seed), words).removeprefix("/")
        try:
            bound, key = ROUTES.find(path.encode())
            hooks.check_target(path.encode())
        except RefusalError:
            continue
        for segments in segments_by_every_server(path):
            first, second, third = segments[:3]
            read = ("/docs/{key}", second) if first == "docs" and second else ("/", "")
            assert (bound.route.path, key.decode()) == read, f"seed {seed}: {path}"
            assert ".." not in segments, f"seed {seed}: {path}"
            assert not (first == "cache" and second), f"seed {seed}: {path}"
            assert (first, second, third) != ("docs", "a", "cache"), f"seed {seed}: {path}"
        relaxed += bool(key and re.search("//|;|%2F", path))
    assert relaxed > len(SEEDS) // 100


@pytest.mark.slow
def test_every_reading_of_a_query_or_cookie_gives_the_routed_key():
    words = ["NAME=a", "NAME=%62", "NAME", "x=", "a", "SEP", "SEP", ";", ",", "+", "=", '"']
    keyed = 0
    for seed in SEEDS:
        text = spelled(random.Random(seed), words)
        target = "/q?" + text.replace("NAME", "doc_id").replace("SEP", "&")
        if not isinstance(found := routed(target), int):
            query = as_the_server_reads(target).target.decode().partition("?")[2]
            assert parse_qs(query, keep_blank_values=True)["doc_id"] == [found[1]], f"seed {seed}"
            keyed += 1
        header = "Cookie: " + text.replace("NAME", "sid").replace("SEP", "; ").replace("+", " ")
        if not isinstance(found := routed("/c", header), int):
            jar = SimpleCookie()
            with suppress(CookieError):
                jar.load(dict(as_the_server_reads("/c", header).headers)[b"cookie"].decode())
            read = unquote(jar["sid"].value) if "sid" in jar else ""
            assert read in ("", found[1]), f"seed {seed}"
    assert keyed > len(SEEDS) // 50
