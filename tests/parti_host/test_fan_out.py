"""Equal subscriptions of a method with `fan_out` share its run after each change."""

import asyncio
import gc
import json
import random
import weakref
from contextlib import AsyncExitStack, aclosing, suppress
from functools import partial

import pytest

import parti
from parti_host.fan_out import FanOut
from parti_host.manifest import read_manifest
from tests.parti.entities.kinds import GATES
from tests.parti_host import with_log
from tests.parti_host.application import call
from tests.parti_host.restarts import restart_slowly
from tests.parti_host.stream_helpers import Log, events, rest
from tests.support.seeds import chosen_seeds
from tests.support.waiting import until


async def follow(line, *args):
    """Return all that the method can see of its caller, after the state's lines."""
    lines = (line["state"] or {}).get("lines", [])
    if lines[-1:] == ["wait"]:
        await GATES["wait"].pass_through()
    return {"ok": [lines, list(args), line.get("headers", {}), line["depth"]]}


@pytest.fixture
def app(app):
    app.shared |= {"follow": follow, "same": follow}
    app.modes, app.more = {"follow": "watch", "same": "watch"}, {"fan_out": ["follow"]}
    return app


@pytest.fixture
async def view(box, app):
    """Return a function that subscribes, and returns the chunks after the first."""

    async def subscribe(method="follow", *args, **options):
        chunks = await stack.enter_async_context(
            aclosing(events(app.url, method, *args, **options))
        )
        await anext(chunks)
        return chunks

    async with AsyncExitStack() as stack:
        yield subscribe


def runs(app):
    return [line for line in app.seen if line["method"] in app.modes]


def subscriptions(box):
    return sum(group.size for group in box.worker._calls.turns.code._fan_out._groups.values())


async def add(app, line="x"):
    app.seen.clear()
    assert (await call(app.url, "Log.add", "k", line)).status == 200


def trace(digit):
    return f"traceparent: 00-{digit * 32}-{digit * 16}-01\r\nbaggage: user={digit}\r\n"


@pytest.mark.slow_cases
@pytest.mark.parametrize(
    ("method", "one", "other", "count"),
    [
        ("follow", {}, {}, 1),
        ("same", {}, {}, 2),
        ("follow", {"args": [1]}, {"args": [1]}, 1),
        ("follow", {"args": [1]}, {"args": [True]}, 2),
        ("follow", {"headers": "parti-h-user: a\r\n"}, {"headers": "parti-h-user: a\r\n"}, 1),
        ("follow", {"headers": "parti-h-user: a\r\n"}, {"headers": "parti-h-user: b\r\n"}, 2),
        ("follow", {"headers": "parti-h-user: a\r\n"}, {}, 2),
        ("follow", {"headers": trace("1")}, {"headers": trace("2")}, 1),
        ("follow", {"query": "&id=a&timeout_ms=9000"}, {"query": "&id=b"}, 1),
        ("follow", {"query": "&depth=1"}, {"query": "&depth=1"}, 2),
    ],
)
async def test_only_declared_and_equal_subscriptions_share_a_run(
    app, view, method, one, other, count
):
    viewers, alone = [], []
    for options in (dict(one), dict(other)):
        viewers.append(await view(method, *options.pop("args", ()), **options))
        alone.append((await follow(app.seen[-1], *app.seen[-1]["args"]))["ok"][1:])
        assert "call_id" not in app.seen[-1]
    for lines in (["x"], ["x", "x"]):
        await add(app)
        got = [await anext(each) for each in viewers]
        assert json.dumps(got) == json.dumps([[lines, *each] for each in alone])
        assert len(runs(app)) == count


async def test_entities_do_not_share_a_run(box, app):
    async def key(line):
        return {"ok": [line["key"]]}

    app.shared["follow"], a, b = key, box.entity(Log, "a"), box.entity(Log, "b")
    async with aclosing(a.follow()) as one, aclosing(b.follow()) as other:
        assert await asyncio.gather(anext(one), anext(other)) == [["a"], ["b"]]
        await asyncio.gather(a.add("x"), b.add("x"))
        assert await asyncio.gather(anext(one), anext(other)) == [["a"], ["b"]]


async def test_a_run_continues_until_its_last_viewer_has_left(box, app, view):
    first, second, third = [await view() for _ in range(3)]
    await add(app, "wait")
    await until(lambda: runs(app))
    await first.aclose()
    await until(lambda: subscriptions(box) == 2)
    GATES.pop("wait").open.set()
    assert (await anext(second))[0] == (await anext(third))[0] == ["wait"]
    assert (len(runs(app)), app.hangups) == (1, 0)
    await add(app, "wait")
    await until(lambda: runs(app))
    await asyncio.gather(second.aclose(), third.aclose())
    await until(lambda: app.hangups == 1)
    assert not box.worker._calls.turns.code._fan_out._groups


async def test_a_late_viewer_gets_a_run_of_its_own(app, view):
    async def count(_line):
        return {"ok": len(runs(app))}

    app.shared["follow"], early = count, await view()
    await add(app)
    assert await anext(early) == 1
    async with aclosing(events(app.url, "follow")) as late:
        assert await anext(late) == 2


async def test_a_failed_run_ends_only_the_subscriptions_that_share_it(app, view):
    async def fail_for_one(line, number):
        return {"failed": "no"} if line["state"] and number == 1 else {"ok": number}

    app.shared["follow"] = fail_for_one
    *failing, other = [await view("follow", number) for number in (1, 1, 2)]
    await add(app)
    for each in failing:
        [(name, failure)] = await rest(each)
        assert (name, failure["reason"]) == ("error", "HANDLER_FAILED")
    assert (await anext(other), len(runs(app))) == (2, 2)


@pytest.mark.slow
async def test_a_shared_run_ends_the_application_only_twice(box, app, monkeypatch):
    app.shared["follow"], entity = app.read, box.entity(Log, "k")
    viewers = [entity.follow() for _ in range(3)]
    await asyncio.gather(*map(anext, viewers))
    restart_slowly(box, app, monkeypatch, "follow")
    app.seen.clear()
    await entity.add("x")
    for outcome in await asyncio.gather(*map(rest, viewers), return_exceptions=True):
        assert isinstance(outcome, parti.PartiError)
        assert "broke 2 times" in str(outcome)
    assert len(runs(app)) == 1 + len(viewers)


async def test_a_change_of_a_log_alone_causes_a_new_run(box, app):
    with_log.use_log(app).shared["follow"] = with_log.read
    await box.restart()
    async with aclosing(events(app.url, "follow")) as one, aclosing(events(app.url, "follow")) as b:
        assert [await anext(one), await anext(b)] == [[], []]
        for lines in (["x"], ["x", "x"]):
            await add(app)
            assert ([await anext(one), await anext(b)], len(runs(app))) == ([lines, lines], 1)


@pytest.mark.parametrize("methods", [{}, {"follow": "shared"}])
def test_only_a_subscription_may_be_listed(methods):
    kinds = {"Log": {"methods": methods, "fan_out": ["follow"]}}
    with pytest.raises(ValueError, match=r"Log\.follow .* watch"):
        read_manifest(json.dumps({"protocol": 1, "kinds": kinds}).encode())


async def test_a_run_that_fails_after_a_viewer_has_left_logs_nothing(caplog):
    async def fail(_waiting):
        await may_fail.wait()
        raise LookupError

    may_fail = asyncio.Event()
    with FanOut().joined("key") as group:
        leaving, staying = (asyncio.create_task(group.answer(0, b"", fail)) for _ in range(2))
        await asyncio.sleep(0)
        leaving.cancel()
        await asyncio.wait({leaving})
        may_fail.set()
        with pytest.raises(LookupError):
            await staying
    assert not caplog.records


async def test_a_failed_run_leaves_no_reference_cycle():
    async def fail(_waiting):
        raise LookupError

    saved = {"a state"}
    alive = weakref.ref(saved)
    gc.disable()
    try:
        with FanOut().joined("key") as group:
            with suppress(LookupError):
                await group.answer(saved, b"", fail)
            del saved
            await asyncio.sleep(0)
            assert alive() is None
    finally:
        gc.enable()


async def pause(rng):
    for _ in range(rng.choice((1, 2, 5, 30))):
        await asyncio.sleep(0)


async def check_answers(fan_out, rng, states, began, running):
    """Be a viewer: each answer is for its state, from a run that began after the viewer came."""

    async def run(saved, number):
        running.add(number)
        try:
            await pause(rng)
        finally:
            running.remove(number)
        if saved == "fails":
            raise LookupError
        return saved, number

    def start(saved, _waiting):
        began.append(saved)
        return run(saved, len(began))

    with fan_out.joined("key") as group:
        since = len(began)
        while True:
            saved = states[-1]
            try:
                got, number = await group.answer(saved, b"", partial(start, saved))
                assert (got, number > since) == (saved, True)
            except LookupError:
                assert saved == "fails"
            await pause(rng)


@pytest.mark.seeded
@pytest.mark.parametrize("seed", chosen_seeds(10, new=100))
async def test_viewers_that_come_stall_and_leave_get_answers_as_if_alone(seed):
    rng, fan_out = random.Random(seed), FanOut()
    states, began, running, tasks = ["a"], [], set(), []
    for _ in range(100):
        if (step := rng.random()) < 0.3:
            tasks.append(asyncio.create_task(check_answers(fan_out, rng, states, began, running)))
        elif step < 0.55 and tasks:
            leaving = tasks.pop(rng.randrange(len(tasks)))
            assert leaving.cancel(), leaving.result()
        else:
            states.append(rng.choice(("a", "b", "fails")))
        await pause(rng)
    for task in tasks:
        assert task.cancel(), task.result()
    await until(lambda: not (running or fan_out._groups))
