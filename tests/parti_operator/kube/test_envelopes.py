"""kopf's watches fill the cache through envelopes, whatever the size and depth of the objects."""

import asyncio
import json
import sys
import time
from contextlib import asynccontextmanager

import pytest
from aiohttp import web

from parti_operator.kube import client, envelopes
from parti_operator.kube.api import CONFIG_MAP, POD_MONITOR, SERVICE
from parti_operator.kube.cache import Cache, ClusterKey
from parti_operator.kube.decoding import FRAMES
from parti_operator.kube.watches import Watches
from parti_operator.names import CLUSTER_LABEL, UNREAD
from tests.parti_operator.http_kube import HttpKube
from tests.support.waiting import eventually

pytestmark = pytest.mark.slow

RESET = object()
DEEP = "[" * 9_900 + "]" * 9_900


@pytest.fixture(autouse=True)
def frames_of_the_operator():
    before = sys.getrecursionlimit()
    sys.setrecursionlimit(FRAMES)
    yield
    sys.setrecursionlimit(before)


def labelled(name, version, **fields):
    about = {"name": name, "uid": name, "namespace": "shop", "labels": {CLUSTER_LABEL: "orders"}}
    return {"metadata": about | {"resourceVersion": str(version)}, **fields}


def page(version, *items, following=""):
    return [{"metadata": {"resourceVersion": str(version), "continue": following}, "items": items}]


def change(kind, object_):
    return {"type": kind, "object": object_}


class Scripted(HttpKube):
    """Gives the next answer to each request for one kind: a status, or lines. Then it is silent."""

    def __init__(self, kind, *answers):
        super().__init__(nodes=0)
        self.kind, self.answers, self.queries = kind, list(answers), []
        self.asked_s = []
        self.cache = Cache(lambda _: None)

    def versions(self):
        return [query.get("resourceVersion", "list") for query in self.queries]

    def cached(self):
        found = self.cache.of_cluster(ClusterKey("shop", "orders"), self.kind)
        return {each["metadata"]["name"]: each for each in found}

    async def _answer(self, request):
        if not request.path.endswith(self.kind.plural):
            return await super()._answer(request)
        self.queries.append(request.query)
        self.asked_s.append(time.monotonic())
        if not self.answers:
            await asyncio.Event().wait()
        answer = self.answers.pop(0)
        if isinstance(answer, int):
            return web.json_response({"kind": "Status", "code": answer}, status=answer)
        stream = web.StreamResponse(headers={"Content-Type": "application/json"})
        await stream.prepare(request)
        for line in answer:
            if line is RESET:
                request.transport.close()
            elif isinstance(line, bytes):
                await stream.write(line)
            else:
                await stream.write(json.dumps(line).replace('"DEEP"', DEEP).encode() + b"\n")
        return stream

    @asynccontextmanager
    async def watching(self, folder):
        environ = {"KUBECONFIG": str(folder / "kubeconfig")}
        running = Watches(
            self.cache, kinds=[self.kind], namespaces=(), on_event=str, environ=environ
        )
        async with self.serving(folder / "kubeconfig"):
            try:
                await running.start(lambda: None)
                yield
                assert running.dead_watches() == 0
            finally:
                await running.stop()

    async def until(self, requests, *names):
        await eventually(
            lambda: len(self.queries) >= requests and set(self.cached()) == set(names), "all", 20
        )


@pytest.mark.parametrize("kind", [SERVICE, POD_MONITOR], ids=lambda kind: kind.plural)
async def test_a_deep_object_of_any_kind_is_named_and_its_neighbours_are_read(tmp_path, kind):
    deep, sound = {"a": "DEEP"}, {"a": "é"}
    kube = Scripted(
        kind,
        page(5, labelled("a", 1, spec=deep), labelled("b", 2, spec=sound)),
        [change("ADDED", labelled(n, 6, spec=spec)) for n, spec in (("c", deep), ("d", sound))],
    )
    async with kube.watching(tmp_path):
        await kube.until(3, *"abcd")
    found = kube.cached()
    assert [list(found[name]["metadata"][UNREAD]) for name in "ac"] == [["spec.a"]] * 2
    assert [found[name]["spec"] for name in "bd"] == [sound] * 2


async def test_a_listing_keeps_its_smaller_pages_until_it_ends(tmp_path, monkeypatch):
    monkeypatch.setattr(client, "PAGE_BYTES_MAX", 50_000)
    large = page(5, labelled("a", 1, data={"a": "x" * 70_000}), following="b")
    expired = [change("ERROR", {"code": 410})]
    kube = Scripted(CONFIG_MAP, large, large, large, page(5, labelled("b", 2, data={})), expired)
    async with kube.watching(tmp_path):
        await kube.until(6, *"ab")
    asked = [(query["limit"], query.get("continue")) for query in kube.queries if "limit" in query]
    assert asked == [("100", None), ("12", None), ("1", None), ("1", "b"), ("100", None)]
    assert [kube.cached()[name].get("data") for name in "ab"] == [None, {}]


async def test_a_watch_resumes_at_the_last_version_that_it_has_seen(tmp_path):
    kube = Scripted(
        SERVICE,
        page(5, labelled("a", 2), labelled("b", 1)),
        [change("ADDED", labelled("c", 6)), change("DELETED", labelled("a", 7))],
        [change("BOOKMARK", {"metadata": {"resourceVersion": "9"}})],
        429,
        [b"\n", b"\r\n", RESET],
    )
    async with kube.watching(tmp_path):
        await kube.until(6, *"bc")
    assert kube.versions() == ["list", "5", "7", "9", "9", "9"]


@pytest.mark.parametrize("failure", [503, [RESET]], ids=["refused", "cut"])
async def test_a_listing_that_fails_is_repeated(tmp_path, failure):
    kube = Scripted(SERVICE, failure, page(8, labelled("a", 6)))
    async with kube.watching(tmp_path):
        await kube.until(3, "a")
    assert kube.versions() == ["list", "list", "8"]


@pytest.mark.parametrize(
    ("following", "failure", "cause"),
    [
        ("", [change("ERROR", {"code": 504, "message": "Too large"})], "Too large"),
        ("", [change("ERROR", {"reason": "InternalError"})], "InternalError"),
        ("", [b'{"type":"ADDED","obj'], "truncated"),
        ("", [{"kind": "Status"}], "type"),
        ("", 410, "410"),
        ("next-page", 410, "410"),
    ],
)
async def test_an_error_is_logged_and_leads_to_a_new_listing_after_a_pause(
    tmp_path, caplog, monkeypatch, *, following, failure, cause
):
    monkeypatch.setattr(envelopes, "LIST_AGAIN_S", 0.3)
    again = page(8, labelled("a", 6)), [change("ADDED", labelled("b", 9))]
    kube = Scripted(SERVICE, page(5, following=following), failure, *again)
    async with kube.watching(tmp_path):
        await kube.until(5, *"ab")
    assert kube.versions()[2:] == ["list", "8", "9"]
    assert "continue" not in kube.queries[2]
    assert kube.asked_s[2] - kube.asked_s[1] >= 0.3
    [logged] = [each.parti_values for each in caplog.records if each.name == envelopes.__name__]
    assert cause in logged["reason"]
    assert logged["path"].endswith("services")
