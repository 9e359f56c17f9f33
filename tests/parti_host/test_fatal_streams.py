"""A stream ends with the second worker that dies with it, over all of its HTTP requests."""

import asyncio
import time
from contextlib import aclosing
from itertools import product

import pytest

import parti
from parti_host import limits
from parti_shard.errors import Executed, Failure, Reason
from tests.parti_host.hosted import ClientSends
from tests.parti_host.restarts import restart_slowly
from tests.parti_host.stream_helpers import Log, events, rest

# Whether an attempt yields a chunk, and whether its worker dies.
CRASH, INSTANT_CRASH, MOVE = (True, True), (False, True), (True, False)


@pytest.fixture
def app(app):
    app.shared["follow"], app.modes = app.read, {"follow": "watch"}
    return app


@pytest.fixture
def attempts(monkeypatch):
    """The fates of the next attempts; each attempt removes the first."""
    left = []

    def submit(_self, _message, on_chunk, on_done):
        yields, dies = left.pop(0)
        if yields:
            on_chunk(b'{"ok":1}')
        on_done(Failure(Reason.WORKER_LOST, Executed.UNKNOWN, "lost", worker_died=dies))

    monkeypatch.setattr(ClientSends, "submit_streamed", submit)
    monkeypatch.setattr(ClientSends, "close_streamed", lambda *_: None)
    return left


async def ending(app, died_ms):
    """Return the fields of a request's error event, or the status of its failed response."""
    header = f"parti-worker-died-ms: {died_ms}\r\n" if died_ms else ""
    last = (await rest(events(app.url, "follow", headers=header)))[-1]
    return last if isinstance(last, int) else last[1]


@pytest.mark.usefixtures("box")
async def test_no_attempt_follows_the_second_crash(app, attempts):
    for first, moves, second in product((CRASH, INSTANT_CRASH), (0, 2), (CRASH, INSTANT_CRASH)):
        attempts[:] = [MOVE, first, *[MOVE] * moves, second, MOVE]
        last = await ending(app, None)
        while last != 504 and last["reason"] == "WORKER_LOST":
            last = await ending(app, last.get("worker_died_ms"))
        assert attempts == [MOVE], (first, moves, second)
        assert last == 504 or (last["reason"], last["executed"]) == ("HANDLER_FAILED", "UNKNOWN")


@pytest.mark.usefixtures("box")
@pytest.mark.parametrize(("ago_s", "reason"), [(500, "HANDLER_FAILED"), (700, "WORKER_LOST")])
async def test_a_crash_counts_for_ten_minutes(app, attempts, ago_s, reason):
    attempts.append(CRASH)
    last = await ending(app, int(time.time() - ago_s) * 1000)
    assert last["reason"] == reason


@pytest.mark.usefixtures("box")
async def test_a_time_of_death_that_is_no_number_is_refused(app):
    assert await ending(app, "yesterday") == 400


@pytest.mark.slow
async def test_a_subscription_ends_a_hosted_application_only_twice(box, app, monkeypatch):
    restart_slowly(box, app, monkeypatch, "follow")
    with pytest.raises(parti.PartiError, match="broke 2 times"):
        await rest(box.entity(Log, "a").follow())
    assert len(app.seen) == 2
    await box.attached(3)


async def test_subscriptions_that_survived_a_crash_run_concurrently_again(box, app, monkeypatch):
    monkeypatch.setattr(limits, "ALONE_S", 3_600)
    both, crashed = asyncio.Barrier(2), []

    async def follow(line):
        if line["state"]:
            await both.wait()
        elif not crashed:
            if await both.wait():
                crashed.append(app.crash())
            await asyncio.Event().wait()
        return await app.read(line)

    app.shared["follow"], entity = follow, box.entity(Log, "a")
    async with aclosing(entity.follow()) as one, aclosing(entity.follow()) as other:
        assert await asyncio.gather(anext(one), anext(other)) == [[], []]
        await entity.add("x")
        assert await asyncio.gather(anext(one), anext(other)) == [["x"], ["x"]]
