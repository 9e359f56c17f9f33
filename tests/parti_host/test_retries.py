"""Repeating reminders that are set again, and the retries of calls, as an application sees them."""

import json

import pytest

import parti
from tests.parti_host.application import call, http
from tests.support.layout import ROOT

# The sandboxes of TypeScript and Go run these too. A step has a second, and what a turn does then.
CASES = json.loads((ROOT / "tests/sdks/repeating_reminders.json").read_text(encoding="utf-8"))


def reminder(step, now_ms, *, sends_default):
    """Return what an SDK answers for a step. Those of 0.15 send the default time."""
    when = {
        "every": {"every_ms": 60_000},
        "negated": {"every_ms": 60_000, "args": [-1]},
        "slower": {"every_ms": 90_000},
        "soon": {"every_ms": 60_000, "at_ms": now_ms + 20_000},
        "after": {"every_ms": 60_000, "at_ms": now_ms + 60_000, "restart": True},
        "at": {"every_ms": 60_000, "at_ms": now_ms + 60_000, "restart": True},
        "once": {"at_ms": now_ms + 60_000},
        "cron": {"cron": "* * * * *", "timezone": "UTC"},
    }.get(step)
    if when and sends_default and "every_ms" in when:
        when = {"at_ms": now_ms + when["every_ms"]} | when
    return {"name": "bill"} | ({"method": "add", "args": [1]} | when if when else {})


@pytest.fixture
def app(app):
    async def change(turn, steps, sends_default):
        kept = steps.rpartition("erase")[2].split()
        reminders = [reminder(x, turn["now_ms"], sends_default=sends_default) for x in kept]
        return {"ok": None, "reminders": reminders, "erased": "erase" in steps}

    async def guarded(turn, *_args):
        if turn.get("headers", {}).get("user") != "alice":
            return {"error": "Forbidden", "rejected": True}
        return {"ok": None} if turn.get("replay") else await app.add(turn)

    app.turns |= {"change": change, "guarded": guarded}
    return app


@pytest.mark.slow
@pytest.mark.parametrize("sends_default", [False, True])
async def test_a_reminder_that_is_set_again_runs_as_in_the_sandboxes(box, app, sends_default):
    await call(app.url, "Log.read", "clock")
    start_ms = (app.seen[0]["now_ms"] // 60_000 + 1) * 60_000
    await box.advance((start_ms - app.seen[0]["now_ms"]) / 1000)
    for second in range(0, 180, 10):
        for case in CASES:
            if steps := dict(case["steps"]).get(second):
                await call(app.url, "Log.change", case["case"], steps, sends_default)
        await box.advance(10)
    runs = {case["case"]: [] for case in CASES}
    for line in (line for line in app.seen if line.get("due")):
        runs[line["key"]].append(line["args"][0] * round((line["now_ms"] - start_ms) / 1000))
    assert runs == {case["case"]: case["runs"] for case in CASES}


async def ask(app, user):
    target = "/v1/entities/Log/guarded?key=a&id=1"
    return (await http(app.url, target, b"[]", head=f"parti-h-user: {user}\r\n")).status


@pytest.mark.parametrize("intercepts", [False, True])
async def test_only_a_kind_with_interceptors_gets_a_line_for_a_retry(box, app, intercepts):
    app.more["intercepts"] = intercepts
    await box.restart()
    statuses = [await ask(app, user) for user in ("bob", "alice", "bob", "alice")]
    assert statuses == [422, 200, 422 if intercepts else 200, 200]
    assert [line.get("replay") for line in app.seen] == [None, None, *[True] * 2 * intercepts]
    assert (await call(app.url, "Log.read", "a")).body == ["x"]


class Log(parti.Entity):
    async def add(self, roles: set[int]) -> int:
        raise NotImplementedError


async def test_a_set_of_a_python_caller_may_have_another_order(box):
    log = box.entity(Log, "a", call_id="1")
    first, again = ({*order} for order in ((0, 8), (8, 0)))
    assert [*first] != [*again]
    assert [await log.add(first), await log.add(again)] == [1, 1]
    with pytest.raises(parti.NotExecuted, match="other arguments"):
        await log.add({0})
