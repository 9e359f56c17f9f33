"""Turn ids, headers and resumable turns, as the application sees them."""

from asyncio import ensure_future
from contextlib import aclosing

import pytest

from tests.parti.entities.kinds import GATES
from tests.parti_host.application import Application, call, http
from tests.parti_host.stream_helpers import END, events, rest, speak
from tests.support.waiting import until

TRACE = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"


async def keep(_turn, chunks, *words):
    return {"ok": None, "state": {"lines": [chunks, words]}}


@pytest.fixture
def app(app: Application) -> Application:
    app.turns |= {"speak": speak, "keep": keep}
    app.modes = {"speak": "stream"}
    app.more["resumable"] = {"speak": {"on_cancel": "keep"}}
    return app


async def test_a_turn_keeps_its_id_through_a_crash_and_other_turns_get_others(box, app):
    turn = ensure_future(call(app.url, "Log.add_slowly", "k", "g", id="order-7"))
    await GATES["g"].reached.wait()
    app.crash()
    await until(lambda: len(app.seen) == 2)
    GATES["g"].open.set()
    await turn
    reminder = {"method": "add", "every_ms": 1_000}
    await call(app.url, "Log.answer", "k", {"ok": 0, "reminders": [reminder]})
    for _ in range(2):
        await box.advance(1)
    first, again, *others = (line["turn_id"] for line in app.seen)
    assert (first, len({first, *others})) == (again, 4)
    assert [line.get("call_id") for line in app.seen[::4]] == ["order-7", None]


async def test_headers_reach_methods_and_a_tell_gets_the_trace(box, app):
    head = f"parti-h-tenant: caf%C3%A9%0A\r\ntraceparent: {TRACE}\r\n"
    await http(app.url, "/v1/entities/Log/pass_on?key=a", b'["b"]', head=head)
    await box.advance()
    await http(app.url, "/v1/entities/Log/read?key=a", head=head)
    await call(app.url, "Log.add", "a")
    sent = {"tenant": "café\n", "traceparent": TRACE}
    assert [line.get("headers") for line in app.seen] == [sent, {"traceparent": TRACE}, sent, None]
    assert "turn_id" not in app.seen[2]


async def test_a_resumable_turn_continues_without_its_reader(box, app):
    async with aclosing(events(app.url, "speak", "a", "@", "b", query="&id=1")) as chunks:
        await anext(chunks)
    await call(app.url, "Log.read", "k")  # the hang-up has arrived by then
    GATES["@"].open.set()
    assert await rest(events(app.url, "speak", "a", "@", "b", query="&id=1")) == ["a", "b", END]
    assert (app.hangups, [line["method"] for line in app.seen]) == (0, ["speak", "read"])


async def test_on_cancel_gets_the_chunks_so_far_and_the_arguments(box, app):
    chunks = events(app.url, "speak", "a\n", "}", "@", query="&id=1")
    assert [await anext(chunks), await anext(chunks)] == ["a\n", "}"]
    assert (await http(app.url, "/v1/entities/Log/speak?key=k&id=1", method="DELETE")).body is True
    assert await rest(chunks) == [("error", {"error": "Cancelled", "args": []})]
    assert (await call(app.url, "Log.read", "k")).body == [["a\n", "}"], ["a\n", "}", "@"]]
    assert app.hangups == 1


async def test_readers_of_a_resumable_turn_may_return_after_a_crash(box, app):
    outcomes = []
    for _ in range(2):
        chunks = events(app.url, "speak", "a", "@", query="&id=1")
        assert await anext(chunks) == "a"
        app.crash()
        [(_, failure)] = await rest(chunks)
        outcomes.append(failure["executed"])
    assert outcomes == ["UNKNOWN", "YES"]
    assert "keep" not in [line["method"] for line in app.seen]
