"""`POST /v1/entities/{Kind}/{method}`, in front of the host and of Python entities."""

from asyncio import ensure_future, gather
from urllib.parse import unquote

import pytest

from parti_shard.errors import Executed, Failure, Reason
from parti_sidecar.app_api.unary_values import Outcome
from tests.parti.entities.kinds import GATES, Log, lines_of
from tests.parti_host.application import call, http
from tests.parti_host.hosted import call_route
from tests.support.waiting import until

LOST = Failure(Reason.OWNER_LOST, Executed.UNKNOWN)
BUSY = Outcome(1, b'{"busy":"full"}')


def verdict(response) -> tuple[int, str]:
    return response.status, response.headers["parti-executed"]


@pytest.mark.parametrize("kinds", [(), (Log,)], ids=["host", "python"])
async def test_an_id_has_one_effect_and_one_set_of_arguments(box, app, kinds):
    await box.restart(*kinds)
    first = await call(app.url, "Log.add", "../é a", "x", id="order 7/é")
    assert (*verdict(first), first.body) == (200, "yes", 1)
    assert unquote(first.headers["parti-call-id"]) == "order 7/é"
    head = f"parti-call-id: {first.headers['parti-call-id']}\r\n"
    for body in ('[\r\n "\\u0078"]'.encode("utf-16"), b'\xef\xbb\xbf["x"]'):
        again = await http(app.url, "/v1/entities/Log/add?key=..%2F%C3%A9+a", body, head=head)
        assert (again.status, again.body) == (200, 1)
    assert verdict(await call(app.url, "Log.add", "../é a", "y", id="order 7/é")) == (409, "no")
    assert verdict(await call(app.url, "Log.add", "../é a", depth=1)) == (400, "no")
    for title in ("Log.nope", "Nope.add", "Log", "Log.add.more"):
        assert verdict(await call(app.url, title, "a")) == (404, "no")
    assert await lines_of(box, ["../é a"]) == [["x"]]


async def test_a_generated_id_is_returned_and_can_be_repeated(box, app):
    name = (await http(app.url, "/v1/entities/Log/add?key=a")).headers["parti-call-id"]
    assert (await call(app.url, "Log.add", "a", id=name)).body == 1


async def test_each_answer_of_an_application_has_its_status(box, app):
    error = await call(app.url, "Log.answer", "a", {"error": "SoldOut", "args": ["a"], "state": {}})
    assert (error.status, error.body) == (422, {"error": "SoldOut", "args": ["a"]})
    for field, expected in {"refused": (400, "no"), "failed": (502, "yes")}.items():
        response = await call(app.url, "Log.answer", "a", {field: "made-up"})
        assert verdict(response) == expected
        assert "made-up" in response.body["message"]
    assert await box._options["store"].keys("Log") == []


async def test_python_entities_accept_named_arguments_and_check_their_types(box, app):
    await box.restart(Log)
    error = await http(app.url, "/v1/entities/Log/fail?key=a", b'{"declared": true}')
    assert (error.status, error.body["attributes"]) == (422, {"room": 1})
    assert verdict(await call(app.url, "Log.add", "a", 5)) == (400, "no")


@pytest.mark.parametrize(
    ("query", "body", "cause"),
    [
        ("", b"", "missing key"),
        ("key=a&ID=1", b"", "'ID'"),
        ("key=a&id=", b"", "not 0"),
        ("key=a&id=%ff", b"", "UTF-8"),
        ("key=a&depth=8", b"", "not 8"),
        ("key=a", b"2", "JSON array"),
        ("key=a", b'["\xff"]', "JSON array"),
    ],
)
async def test_a_wrong_request_is_refused_with_its_cause(query, body, cause):
    async with call_route(None, []) as url:
        response = await http(url, f"/v1/entities/Log/add?{query}", body)
    assert verdict(response) == (400, "no")
    assert cause in response.body["message"]


@pytest.mark.parametrize(
    ("outcomes", "timeout_ms", "expected"),
    [
        ([BUSY], 1, (429, "no")),
        ([Failure(Reason.NO_WORKER)], 1, (503, "no")),
        ([Failure(Reason.DEADLINE_EXCEEDED)], 60_000, (503, "no")),
        ([Failure(Reason.DEADLINE_EXCEEDED, Executed.UNKNOWN)], 60_000, (504, "unknown")),
        ([Outcome(1, b"hello")], 60_000, (502, "yes")),
        ([BUSY, LOST, Outcome(1, b'{"ok":1}')], 60_000, (200, "yes")),
        ([LOST], 1, (504, "unknown")),
        ([LOST, BUSY, Failure(Reason.DEADLINE_EXCEEDED)], 60_000, (504, "unknown")),
        ([LOST, Outcome(1, b'{"refused":"x","code":"NOT_FOUND"}')], 60_000, (504, "unknown")),
        (
            [Outcome(1, b'{"unknown":"x"}'), Outcome(1, b'{"refused":"x"}')],
            60_000,
            (504, "unknown"),
        ),
        ([LOST, Failure(Reason.HANDLER_FAILED, Executed.YES)], 60_000, (504, "unknown")),
    ],
)
async def test_doubt_never_becomes_not_executed(outcomes, timeout_ms, expected):
    script = list(outcomes)
    async with call_route(None, script) as url:
        response = await call(url, "Log.add", "a", timeout_ms=timeout_ms)
    assert (verdict(response), script) == (expected, [])
    assert response.headers["parti-call-id"]


async def test_a_shared_call_that_a_move_interrupts_is_repeated(box, app):
    chain = ensure_future(call(app.url, "Log.chain", "a", ["b"], "g"))
    await GATES["g"].reached.wait()
    await box.move("a")
    GATES["g"].open.set()
    assert (await chain).body == []
    assert [line["method"] for line in app.seen] == ["chain", "read"] * 2


@pytest.mark.slow
async def test_nested_calls_finish_when_their_callers_hold_every_place(box, app):
    async def chain(turn, keys):
        await GATES["g"].pass_through()
        return await app.chain(turn, keys)

    app.shared["chain"] = chain
    async with call_route(box.client, [], places=24) as app.url:
        calls = gather(
            *(call(app.url, "Log.chain", "a", ["b", "c"], timeout_ms=100_000) for _ in range(24))
        )
        await until(lambda: len(app.seen) == 24)
        assert verdict(await call(app.url, "Log.add", "a")) == (429, "no")
        GATES["g"].open.set()
        assert [response.body for response in await calls] == [[]] * 24
