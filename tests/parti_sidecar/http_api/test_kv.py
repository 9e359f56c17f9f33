"""Ranges, transactions, watches, locks and items over HTTP, on a running driver."""

import asyncio
import json
import tracemalloc
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass

import aiohttp
import pytest

from parti_common.formats import items
from parti_server.http.server import HttpServer
from parti_sidecar.app_api.unary_sends import UnarySends
from parti_sidecar.http_api.data import DataPaths
from parti_sidecar.http_api.kv.routes import kv_routes
from parti_sidecar.kv_api import watches as watches_module
from parti_sidecar.kv_api.calls import KvCalls
from parti_sidecar.kv_api.watches import Watches
from tests.parti_sidecar.driver_harness import drivers
from tests.support.waiting import until


@dataclass
class Api:
    session: aiohttp.ClientSession
    watches: Watches
    store: object

    async def ask(self, method, path, body=None, status=200, **options):
        data = body if isinstance(body, bytes | None) else json.dumps(body)
        async with self.session.request(method, path, data=data, **options) as reply:
            assert reply.status == status, await reply.text()
            return await reply.json()

    async def put(self, **values):
        actions = [{"op": "put", "key": key, "value": value} for key, value in values.items()]
        return (await self.ask("POST", "/v1/txn", {"then": actions}))["revision"]

    @asynccontextmanager
    async def events(self, path, **headers):
        """Yield a function that reads the fields of the next event."""
        async with self.session.get(path, headers=headers) as reply:
            assert (reply.status, reply.content_type) == (200, "text/event-stream")

            async def read():
                lines = (await reply.content.readuntil(b"\n\n")).decode().strip().split("\n")
                fields = dict(line.split(": ", 1) for line in lines)
                return {**fields, **json.loads(fields["data"])}

            yield read


@pytest.fixture
async def api(monkeypatch):
    async with drivers(monkeypatch) as harness:
        run = await harness.found()
        server, calls = HttpServer(), KvCalls(run.driver)
        paths, watches = DataPaths(calls, UnarySends(run.driver)), Watches(run.driver, lambda: "h")
        server.add_routes({**paths.routes, **paths.guard(kv_routes(calls, watches))})
        address = await server.start("127.0.0.1:0")
        try:
            async with aiohttp.ClientSession(f"http://{address}") as session:
                yield Api(session, watches, run.member.store)
        finally:
            await server.stop()


async def test_a_key_in_the_query_may_be_two_dots(api):
    await api.ask("PUT", "/v1/kv?key=..", b"v")
    assert api.store.get(b"..").value == b"v"


async def test_a_range_is_read_in_pages(api):
    await api.put(a1="x", a2="y", b="z")
    first = await api.ask("GET", "/v1/range?prefix=a&limit=1")
    entry = {"key": "a1", "value": "x", "revision": 1, "created": 1}
    assert first == {"items": [entry], "more": True, "revision": 1}
    rest = await api.ask("GET", "/v1/range?prefix=a&after=a1&keys_only=true")
    assert (rest["items"], rest["more"]) == ([{"key": "a2", "revision": 1, "created": 1}], False)


async def test_bytes_that_are_not_text_travel_as_base64(api):
    put = {"op": "put", "key_base64": "/w==", "value_base64": "/gA="}
    await api.ask("POST", "/v1/txn", {"then": [put]})
    assert api.store.get(b"\xff").value == b"\xfe\0"
    (entry,) = (await api.ask("GET", "/v1/range?prefix=%ff"))["items"]
    assert (entry["key_base64"], entry["value_base64"]) == ("/w==", "/gA=")


@pytest.mark.parametrize(
    ("compare", "holds"),
    [
        ({"value": "2"}, True),
        ({"value": "2", "relation": "not_equal"}, False),
        ({"revision": 2}, True),
        ({"created": 2}, False),
        ({"created": 2, "relation": "less"}, True),
        ({"revision": 2, "relation": "greater"}, False),
    ],
)
async def test_a_transaction_runs_the_branch_that_its_comparison_selects(api, compare, holds):
    await api.put(a="1")
    await api.put(a="2")
    branches = {"then": [{"op": "delete", "key": "a"}], "otherwise": [{"op": "get", "key": "a"}]}
    answer = await api.ask("POST", "/v1/txn", {"compare": [{"key": "a", **compare}], **branches})
    assert answer["succeeded"] is holds is (api.store.get(b"a") is None)
    assert answer["results"][0]["value"] == ("" if holds else "2")


@pytest.mark.parametrize(
    ("body", "cause"),
    [
        ({"then": [{"op": "put", "key": "a"}]}, "value"),
        ({"then": [{"op": "delete", "key": "a", "value": "x"}]}, "no value"),
        ({"then": [{"op": "get", "key": "a", "key_base64": "YQ=="}]}, "key_base64"),
        ({"compare": [{"key": "a", "value": "x", "revision": 1}]}, "one of"),
        ({"compares": []}, "compares"),
        (b"\xff{", "JSON"),
    ],
)
async def test_an_invalid_transaction_is_refused_with_its_cause(api, body, cause):
    assert cause in (await api.ask("POST", "/v1/txn", body, 400))["message"]
    assert api.store.revision == 0


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
async def test_a_transaction_may_be_saved_by_a_windows_editor(api, encoding):
    body = '{"then": [{"op": "put", "key": "ä", "value": "x"}]}'.encode(encoding)
    await api.ask("POST", "/v1/txn", body)
    assert api.store.get("ä".encode())


async def test_the_new_routes_refuse_pages_of_other_sites(api):
    await api.ask("POST", "/v1/txn", {}, 403, headers={"Origin": "http://localhost:1"})


async def test_a_watch_resumes_after_its_last_event(api):
    async with api.events("/v1/watch?prefix=a") as read:
        assert (await read())["event"] == "start"
        await api.put(a="line\n\nbreak", b="other")
        seen = await read()
        assert seen["changes"] == [{"key": "a", "value": "line\n\nbreak", "revision": 1}]
    await api.ask("DELETE", "/v1/kv/a")
    async with api.events("/v1/watch?prefix=a", **{"Last-Event-ID": seen["id"]}) as read:
        await read()
        assert (await read())["changes"] == [{"key": "a", "deleted": True, "revision": 2}]


@pytest.mark.parametrize("query", ["after=9", "after=0&history=other"])
async def test_a_watch_of_another_history_is_gone(api, query):
    assert (await api.ask("GET", f"/v1/watch?{query}", status=410))["reason"] == "COMPACTED"


async def test_a_quiet_watch_reports_its_progress_before_the_sidecar_stops(api):
    async with api.events("/v1/watch?prefix=a") as read:
        await read()
        revision = await api.put(b="x")
        api.watches.prepare_to_stop()
        assert (await read())["id"] == f"h:{revision}"


async def test_watches_are_limited_and_a_closed_one_frees_its_place(api, monkeypatch):
    monkeypatch.setattr(watches_module, "WATCHERS_MAX", 1)
    async with api.events("/v1/watch") as read:
        await read()
        await api.ask("GET", "/v1/watch", status=429)
        async with api.events("/v1/lock/watch?name=a") as read_lock:
            assert (await read_lock())["held"] is False
            await api.ask("GET", "/v1/lock/watch?name=b", status=429)
    await until(lambda: not (api.watches.is_full() or api.watches.is_full(b"a")))


async def test_a_lock_has_one_holder_and_rising_tokens(api):
    first = await api.ask("POST", "/v1/lock/acquire?name=a&ttl_ms=60000", b"pod-1")
    assert await api.ask("POST", "/v1/lock/acquire?name=a") == {"held": False}
    assert list(api.store.sessions.open) == [first["session"]]
    queued = await api.ask("POST", "/v1/lock/acquire?name=a&wait_ms=1&ttl_ms=60000", b"pod-2")
    assert queued["held"] is False
    state = {"held": True, "token": first["token"], "value": "pod-1", "waiting": 1}
    assert await api.ask("GET", "/v1/lock?name=a") == state
    again = f"/v1/lock/acquire?name=a&wait_ms=15000&session={queued['session']}"
    waiting = asyncio.create_task(api.ask("POST", again))
    await api.ask("POST", f"/v1/lock/release?session={first['session']}")
    second = await waiting
    assert second["held"]
    assert second["token"] > first["token"]


async def test_a_waiter_wakes_only_when_it_gets_the_lock_or_leaves_the_queue(api, monkeypatch):
    renewed, keep_alive = [], KvCalls.keep_alive

    async def noted(calls, sessions):
        renewed.extend(sessions)
        return await keep_alive(calls, sessions)

    path = "/v1/lock/acquire?name=a&ttl_ms=600000&wait_ms="
    holder, second, third, last = [(await api.ask("POST", f"{path}1"))["session"] for _ in range(4)]
    waits = {
        session: asyncio.create_task(api.ask("POST", f"{path}15000&session={session}", status=code))
        for session, code in {second: 200, third: 410, last: 200}.items()
    }
    await until(lambda: len(api.watches._of_locks) == len(waits))
    monkeypatch.setattr(KvCalls, "keep_alive", noted)
    for released, woken in ((third, third), (holder, second), (second, last)):
        await api.ask("POST", f"/v1/lock/release?session={released}")
        assert (await waits[woken]).get("held", False) == (woken != released)
    assert renewed == [third, second, last]


async def test_a_released_lock_cannot_be_renewed(api):
    session = (await api.ask("POST", "/v1/lock/acquire?name=a&ttl_ms=50000"))["session"]
    assert await api.ask("POST", f"/v1/lock/renew?session={session}") == {"valid_ms": 49_000}
    for _ in range(2):
        await api.ask("POST", f"/v1/lock/release?session={session}")
    gone = await api.ask("POST", f"/v1/lock/renew?session={session}", status=410)
    assert gone["reason"] == "SESSION_OVER"


async def test_a_session_does_not_hold_a_lock_of_another_name(api):
    session = (await api.ask("POST", "/v1/lock/acquire?name=a&ttl_ms=60000"))["session"]
    await api.ask("POST", f"/v1/lock/acquire?name=b&session={session}", status=410)


@pytest.mark.slow
async def test_a_lock_that_is_not_renewed_passes_to_the_next_waiter(api):
    first = await api.ask("POST", "/v1/lock/acquire?name=a&ttl_ms=2000")
    second = await api.ask("POST", "/v1/lock/acquire?name=a&ttl_ms=60000&wait_ms=15000")
    assert second["token"] > first["token"]


async def test_a_wait_for_a_lock_ends_when_the_sidecar_stops(api, monkeypatch):
    monkeypatch.setattr(watches_module, "WATCHERS_MAX", 1)
    await api.ask("POST", "/v1/lock/acquire?name=a&ttl_ms=600000")
    monkeypatch.setattr("parti_sidecar.http_api.kv.locks.WAIT_MS_MAX", 600_000)
    path = "/v1/lock/acquire?name=a&ttl_ms=600000&wait_ms=600000"
    waiting = asyncio.create_task(api.ask("POST", path))
    await until(lambda: api.watches.is_full(b"a"))
    api.watches.prepare_to_stop()
    assert (await waiting)["session"] in api.store.sessions.open


async def test_a_long_wait_for_a_lock_is_shortened_and_keeps_its_place(api, monkeypatch):
    monkeypatch.setattr("parti_sidecar.http_api.kv.locks.WAIT_MS_MAX", 10)
    await api.ask("POST", "/v1/lock/acquire?name=a&ttl_ms=600000")
    answer = await api.ask("POST", "/v1/lock/acquire?name=a&ttl_ms=600000&wait_ms=600000")
    assert (answer["held"], api.store.lock(b"a").waiting) == (False, 1)


async def test_an_election_is_observed_as_events(api):
    async with api.events("/v1/lock/watch?name=main") as read:
        assert (await read())["held"] is False
        await api.ask("POST", "/v1/lock/acquire?name=main", b"pod-1")
        assert (await read())["value"] == "pod-1"


async def test_items_are_added_listed_and_removed(api):
    added = [{"name": "b", "weight": 3, "data": {"x": 1}}, {"name": "a"}]
    assert await api.ask("POST", "/v1/items?set=s", {"add": added}) == {"added": 2, "removed": 0}
    assert await api.ask("GET", "/v1/items?set=s&after=a") == {"items": added[:1], "more": False}
    change = {"add": [{"name": "b"}], "remove": ["a", "c"]}
    assert await api.ask("POST", "/v1/items?set=s", change) == {"added": 0, "removed": 1}


@pytest.mark.parametrize(
    ("change", "status"),
    [
        ({"add": [{"name": "ok"}, {"name": " a"}]}, 400),
        ({"add": [{"name": "ok"}], "remove": ["ok"]}, 400),
        ({"add": [{"name": "ok"}], "remove": ["declared"]}, 409),
        ({"add": [{"name": str(n)} for n in range(129)]}, 413),
    ],
)
async def test_a_refused_change_of_items_changes_none(api, change, status):
    revision = await api.put(**{items.mark_of(items.prefix_of("s") + b"declared").decode(): ""})
    await api.ask("POST", "/v1/items?set=s", change, status)
    assert api.store.revision == revision


@pytest.mark.slow
async def test_watches_count_as_requests_and_leave_room_for_the_holder_of_a_lock(api):
    held = await api.ask("POST", "/v1/lock/acquire?name=a&ttl_ms=600000")
    async with AsyncExitStack() as watches:
        for _ in range(48):
            await watches.enter_async_context(api.events("/v1/watch"))
        for path in ("/v1/watch", "/v1/range"):
            assert "48 requests and watches" in (await api.ask("GET", path, status=429))["message"]
        await api.ask("POST", f"/v1/lock/renew?session={held['session']}")
        await api.ask("POST", f"/v1/lock/release?session={held['session']}")
    await until(lambda: not api.watches._of_keys)
    assert (await api.ask("GET", "/v1/lock?name=a"))["held"] is False


@pytest.mark.slow
async def test_an_item_of_any_depth_is_refused_or_listed_whole(api):
    for depth in (200, 201, *range(880, 1_000), 7_000):
        data, path = "[" * depth + "]" * depth, f"/v1/items?set=s{depth}"
        body = '{"add": [{"name": "a", "data": DATA}]}'.replace("DATA", data)
        async with api.session.post(path, data=body) as added, api.session.get(path) as listed:
            assert added.status == (200 if depth == 200 else 400), depth
            assert listed.status == 200, depth
            assert (data in await listed.text()) == (added.status == 200), depth


@pytest.mark.slow
async def test_idle_watches_keep_no_copy_of_their_last_event(api):
    value = "x" * 100_000
    async with AsyncExitStack() as stack:
        readers = [await stack.enter_async_context(api.events("/v1/watch")) for _ in range(20)]
        tracemalloc.start()
        stack.callback(tracemalloc.stop)
        await api.put(key=value)
        for read in readers:
            assert (await read())["event"] == "start"
            assert (await read())["changes"][0]["value"] == value
        encoded = tracemalloc.take_snapshot().filter_traces(
            [tracemalloc.Filter(True, "*/http/events.py")]
        )
        assert sum(trace.size for trace in encoded.traces) < len(value)


@pytest.mark.slow
async def test_no_stored_depth_fails_the_list_of_items(api):
    values = {depth: '{"data":' + "[" * depth + "]" * depth + "}" for depth in range(880, 1_000)}
    await api.put(**{f"parti/items/s/{depth}": value for depth, value in values.items()})
    async with api.session.get("/v1/items?set=s&limit=1000") as listed:
        assert (listed.status, (await listed.text()).count('"name"')) == (200, len(values))
