"""Which failures are logged, at which level, and in which context."""

from __future__ import annotations

import asyncio
import contextlib
import contextvars
import json
import logging
import traceback
import types

import pytest

import parti
from parti import _limits as sdk_limits
from parti._items.runs import Item, Job
from parti._runtime import failure_logs
from parti.entities import _limits as limits
from parti.entities.testing import Sandbox

REQUEST = contextvars.ContextVar("request", default="")
BUGS = {"frequent": ValueError, "type": KeyError, "line": ValueError}
BUGS |= dict.fromkeys(("library", "library again"), json.JSONDecodeError)


class DeclinedError(parti.EntityError):
    pass


def fail(how: str) -> None:
    if how == "line":
        raise ValueError(how)
    if how == "library":
        json.loads("")
    if how == "library again":
        json.loads("")
    raise (KeyError if how == "type" else ValueError)(how)


class Order(parti.Entity):
    async def fail(self, how: str, *, waits: bool = False) -> None:
        REQUEST.set(self.key)
        if waits:
            await asyncio.sleep(0)
        fail(how)

    async def tell_failure(self, how: str) -> None:
        self.tell(Order.fail, self.key, how)

    async def remind_failure(self, how: str) -> None:
        self.remind(Order.fail, how, after=0)

    async def decline(self, _card: str) -> None:
        raise DeclinedError("no\x1b[2J money")

    async def expire(self) -> None:
        raise DeclinedError("late")

    async def send_declines(self, count: int) -> None:
        for number in range(count):
            self.tell(Order.decline, f"k{number}", "secret")
        self.remind(Order.expire, after=1)

    async def request(self) -> str:
        return REQUEST.get()


@contextlib.asynccontextmanager
async def nothing(_call):
    yield


@pytest.fixture
def clock(monkeypatch):
    """The clock of the limits on tracebacks, which stands still."""
    still = types.SimpleNamespace(now=0.0)
    monkeypatch.setattr(failure_logs, "time", types.SimpleNamespace(monotonic=lambda: still.now))
    return still


@pytest.fixture
def errors():
    """The class of each logged error, with the request that was current at its line."""
    found, handler = [], logging.Handler(logging.ERROR)
    handler.emit = lambda record: found.append((record.exc_info[0], REQUEST.get()))
    logging.getLogger("parti").addHandler(handler)
    yield found
    logging.getLogger("parti").removeHandler(handler)


@pytest.mark.slow_cases
@pytest.mark.parametrize("interceptors", [[], [nothing]], ids=["plain", "intercepted"])
@pytest.mark.parametrize("method", ["fail", "tell_failure", "remind_failure"])
async def test_each_different_failure_is_one_error_in_its_own_context(
    method, interceptors, errors, clock
):
    async with Sandbox(Order, interceptors=interceptors) as box:

        async def cause(how, key):
            with contextlib.suppress(parti.HandlerFailed):
                await getattr(box.entity(Order, key), method)(how)
            await box.advance()

        for number in range(2):
            for how in BUGS:
                await cause(how, f"{how} {number}")
        assert errors == [(kind, f"{how} 0") for how, kind in BUGS.items()]
        clock.now += limits.LOG_EVERY_S
        await cause("frequent", "later")
        assert errors[len(BUGS) :] == [(ValueError, "later")]
        assert await box.entity(Order, "later").request() == ""


async def test_a_call_that_has_waited_is_logged_in_its_context_too(errors):
    async with Sandbox(Order) as box:
        with pytest.raises(parti.HandlerFailed):
            await box.entity(Order, "a").fail("type", waits=True)
    assert errors == [(KeyError, "a")]


@pytest.mark.usefixtures("clock")
def test_a_frequent_failure_of_an_item_hides_no_other(errors):
    job = Job("set", nothing, parti.WorkerCounts())
    for how in [*BUGS] * 2:
        try:
            fail(how)
        except (ValueError, KeyError) as error:
            job.failed(Item("a"), error)
    assert [kind for kind, _ in errors] == [*BUGS.values()]


def test_the_different_failures_of_an_interval_are_limited(clock):
    limit, most = failure_logs.FailureLimit(1), sdk_limits.FAILURES_LOGGED_MAX
    for _ in range(2):
        assert sum(limit.allows(ValueError(), str(n)) for n in range(2 * most)) == most
        clock.now += 1


def caught(function, *arguments):
    try:
        function(*arguments)
    except OSError as error:
        return error
    raise AssertionError(function)


def test_an_exception_that_is_raised_again_costs_no_more_each_time(clock, monkeypatch):
    limit, stored, walk, read = failure_logs.FailureLimit(1), OSError(), traceback.walk_tb, []

    def result():
        raise stored

    def counted(trace):
        for entry in walk(trace):
            read[-1] += 1
            yield entry

    monkeypatch.setattr(failure_logs, "traceback", types.SimpleNamespace(walk_tb=counted))
    allowed = 0
    for _ in range(500):
        read.append(0)
        allowed += limit.allows(caught(result))
    assert (allowed, max(read)) == (1, read[100])


@pytest.mark.parametrize(("layers", "recursions"), [(0, 0), (300, 0), (0, 100), (300, 100)])
def test_bugs_that_differ_only_deep_in_the_stack_are_each_logged(clock, layers, recursions):
    source = [f"def f{n}(*given): f{n + 1}(*given)" for n in range(layers)]
    source += [f"def f{layers}(bug, depth):", f"  if depth: f{layers}(bug, depth - 1)"]
    source += ["  if bug: raise OSError", "  raise OSError"]
    exec("\n".join(source), code := {})
    limit = failure_logs.FailureLimit(1)
    allowed = [limit.allows(caught(code["f0"], bug, recursions)) for bug in (0, 1, 0, 1)]
    assert allowed == [True, True, False, False]


@pytest.mark.parametrize("interceptors", [[], [nothing]])
async def test_an_entity_error_of_a_tell_or_reminder_is_counted_and_a_warning(
    caplog, errors, interceptors
):
    async with Sandbox(Order, interceptors=interceptors) as box:
        await box.entity(Order, "a").send_declines(20)
        await box.advance()
        assert box.worker.entity_counts.due_failures == 20
        await box.advance(1)
    warned = [x.exc_info[0] for x in caplog.records if x.levelno == logging.WARNING]
    assert (errors, warned) == ([], [DeclinedError] * 2)
    assert "secret" not in caplog.text
