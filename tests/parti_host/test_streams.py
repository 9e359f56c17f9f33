"""Generators and cancellation through the call route, for remote kinds and for Python's."""

import asyncio
from contextlib import aclosing
from typing import Any

import pytest

import parti
from tests.parti.entities.kinds import GATES
from tests.parti_host.application import Application, Line, call, http
from tests.parti_host.hosted import Hosted
from tests.parti_host.stream_helpers import END, Log, events, rest, speak
from tests.support.waiting import until


async def same(_line: Line) -> Line:
    return {"ok": "changed"}


@pytest.fixture
async def app(app: Application) -> Application:
    app.turns["speak"], app.shared["follow"] = speak, app.read
    app.shared["same"] = same
    app.modes = {"speak": "stream", "follow": "watch", "same": "watch"}
    return app


@pytest.fixture(params=["remote", "python"])
async def route(request: pytest.FixtureRequest, box: Hosted, app: Application) -> str:
    if request.param == "python":
        await box.restart(Log)
    return app.url


@pytest.mark.slow_cases
@pytest.mark.parametrize("app", [1, 64], indirect=True)
async def test_a_turn_streams_to_callers_in_every_form(route: str, box: Hosted) -> None:
    words = ("a\nb", "@", "c")
    over_http = events(route, "speak", *words, query="&id=1")
    in_python = box.entity(Log, "k", call_id="1").speak(*words)
    assert await anext(over_http) == await anext(in_python) == "a\nb"
    assert await rest(events(route, "speak", "other", query="&id=1")) == [409]
    whole = asyncio.create_task(call(route, "Log.speak", "k", *words, id="1"))
    GATES["@"].open.set()
    assert (await rest(over_http), await rest(in_python)) == (["c", END], ["c"])
    assert (await whole).body == (await call(route, "Log.read", "k")).body == ["a\nb", "c"]
    assert await rest(events(route, "speak", *words, query="&id=1")) == ["a\nb", "c", END]


async def test_failures_are_statuses_before_the_first_chunk_and_events_after_it(route: str) -> None:
    assert await rest(events(route, "missing")) == [404]
    assert await rest(events(route, "speak", "refuse")) == [422]
    error = ("error", {"error": "EntityError", "args": ["no"]})
    assert await rest(events(route, "speak", "a", "refuse")) == ["a", error]
    assert await rest(events(route, "speak")) == [END]
    assert await rest(events(route, "add")) == [1, END]


@pytest.mark.slow_cases
@pytest.mark.parametrize(
    ("again", "expected"),
    [
        ("abc", [{"chunk": "c"}]),
        ("ab", []),
        ("axc", [{"chunk": "a", "first": True}, {"chunk": "x"}, {"chunk": "c"}]),
        ("a", [{"chunk": "a", "first": True}]),
    ],
)
async def test_last_event_id_continues_an_equal_run_and_starts_another_over(
    route: str, again: str, expected: list[object]
) -> None:
    async with aclosing(events(route, "speak", "a", "b", "@", query="&id=1", after="")) as chunks:
        (_, first), (last_id, _) = await anext(chunks), await anext(chunks)
    assert first == {"chunk": "a"}
    assert (await call(route, "Log.add", "k")).body == 1  # the turn was rolled back
    for _ in ("run", "replay"):
        *got, end = await rest(events(route, "speak", *again, query="&id=1", after=last_id))
        assert ([data for _, data in got], end) == (expected, END)


async def test_a_move_does_not_wait_for_a_hosted_subscription_that_calls_its_entity(
    box: Hosted, app: Application
) -> None:
    async def with_cleanup(_line: Line) -> Line:
        try:
            started.set()
            await moving.wait()
            return {"ok": None}
        finally:
            await call(app.url, "Log.add", "k", "left", timeout_ms=100_000)

    started, moving, app.shared["same"] = asyncio.Event(), asyncio.Event(), with_cleanup
    async with aclosing(box.entity(Log, "k").same()) as chunks:
        reading = asyncio.ensure_future(anext(chunks))
        await started.wait()
        app.shared["same"] = same
        moving.set()
        await box.move("k")
        assert await reading == "changed"


async def test_a_subscription_s_event_id_names_its_state(route: str) -> None:
    async with aclosing(events(route, "same", after="")) as chunks:
        last_id, data = await anext(chunks)
    async with aclosing(events(route, "same", after="")) as chunks:
        assert await anext(chunks) == (last_id, data)
    await call(route, "Log.add", "k")
    async with aclosing(events(route, "same", after=last_id)) as chunks:
        new_id, equal = await anext(chunks)
    assert (new_id != last_id, equal) == (True, data)


async def test_a_streamed_call_passes_on_its_headers_and_trace(
    box: Hosted, app: Application
) -> None:
    await box.restart(Log)
    parent = f"00-{'a' * 32}-{'b' * 16}-01"
    more = f"parti-h-tenant: k%C3%A4se\r\ntraceparent: {parent}\r\ncookie: secret\r\n"
    headers, end = await rest(events(app.url, "echo_headers", headers=more))
    assert (headers["tenant"], headers["traceparent"][:35], end) == ("käse", parent[:35], END)
    assert "cookie" not in headers


async def test_hanging_up_rolls_the_turn_back(route: str) -> None:
    async with aclosing(events(route, "speak", "a", "@")) as chunks:
        await anext(chunks)
    assert (await call(route, "Log.add", "k")).body == 1


async def test_delete_cancels_a_call_by_its_id(route: str) -> None:
    async def cancel(target: str) -> Any:
        response = await http(route, f"/v1/entities/Log/{target}", method="DELETE")
        return response.body if response.status == 200 else response.status

    chunks = events(route, "speak", "a", "@", query="&id=1")
    await anext(chunks)
    assert await cancel("speak?key=k&id=1") is True
    assert await rest(chunks) == [("error", {"error": "Cancelled", "args": []})]
    assert (await call(route, "Log.add", "k", id="2")).body == 1
    assert await cancel("add?key=k&id=2") is False
    assert [await cancel(x) for x in ("add?key=k", "read?key=k&id=1", "x?key=k&id=1")] == [
        *(400, 400, 404)
    ]


async def test_a_subscription_sees_each_commit_and_ends_at_a_move(route: str, box: Hosted) -> None:
    following = events(route, "follow")
    assert await anext(following) == []
    for lines in (["x"], ["x", "x"]):
        await call(route, "Log.add", "k")
        assert await anext(following) == lines
    assert (await call(route, "Log.follow", "k")).body == ["x", "x"]
    await box.move("k")
    [(name, failure)] = await rest(following)
    assert (name, failure["reason"]) == ("error", "WORKER_LOST")


async def test_a_stream_is_repeated_only_before_its_first_chunk(route: str, box: Hosted) -> None:
    box.sidecar.refuse(parti.Reason.OWNER_LOST, executed=parti.Executed.UNKNOWN)
    chunks = events(route, "speak", "a", "@")
    assert await anext(chunks) == "a"
    box.sidecar.drop_clients()
    [(name, failure)] = await rest(chunks)
    assert (name, failure["executed"]) == ("error", "UNKNOWN")


async def test_a_stream_travels_alone_so_that_hanging_up_cancels_only_it(
    box: Hosted, app: Application
) -> None:
    before, after = (box.entity(Log, key).add_slowly("slow") for key in "ab")
    chunks = box.entity(Log, "k").speak("a", "@")
    slow = asyncio.gather(before, first := asyncio.ensure_future(anext(chunks)), after)
    await first
    await chunks.aclose()
    await until(lambda: app.hangups == 1)
    GATES["slow"].open.set()
    assert await slow == [1, "a", 1]
    assert [len(each) for each in app.requests if each[0]["method"] == "speak"] == [1]
    assert len(app.seen) == 3


async def test_a_crash_after_a_chunk_fails_the_turn(box: Hosted, app: Application) -> None:
    chunks = box.entity(Log, "k").speak("a", "@")
    await anext(chunks)
    app.crash()
    with pytest.raises(parti.HandlerFailed, match="after a chunk"):
        await anext(chunks)
    assert await box.entity(Log, "k").read() == []


async def test_too_many_chunks_fail_the_turn(box: Hosted) -> None:
    with pytest.raises(parti.HandlerFailed, match="chunks of a turn exceed"):
        await rest(box.entity(Log, "k").speak(*["large"] * 11))
    assert await box.entity(Log, "k").read() == []


async def test_each_run_of_a_watch_has_its_own_id_for_nested_calls(box, app):
    async with aclosing(events(app.url, "follow", query="&id=1")) as changes:
        await anext(changes)
        await call(app.url, "Log.add", "k")
        await anext(changes)
    first, second = (line["id"] for line in app.seen if line["method"] == "follow")
    assert first != second
