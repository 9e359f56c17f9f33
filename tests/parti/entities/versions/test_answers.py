"""A newer caller converts the answers of an older worker, or waits for a newer one."""

from __future__ import annotations

import asyncio
import sys

import pytest

import parti
from parti.entities._model.answers import (
    _DECLARED,
    ANSWERS,
    Answer,
    error_answer,
    join_chunks,
    joined_size,
)
from parti.entities._model.kinds import kind_for
from parti.entities._model.proxy import Proxy
from parti.entities._model.wire import pack
from parti.entities.testing import Sandbox, check_shapes
from tests.parti.entities.versions.answer_kinds import FUNCTION, NEW, OLD
from tests.parti.entities.versions.conftest import HEADER
from tests.parti.entities.versions.series import imported
from tests.support.waiting import until


@pytest.fixture
def old(release):
    return release(OLD)


@pytest.fixture
def new(release, old):
    return release(NEW, FUNCTION, previous=OLD)


@pytest.mark.slow
async def test_results_chunks_and_remembered_answers_are_converted_once(old, new):
    async def answers(kind, call_id):
        account = box.entity(kind, "a", call_id=call_id)
        return repr([await account.drive(), *[x async for x in account.replay()]])

    async with Sandbox(old) as box:
        assert await answers(old, "first") == "[Trip(miles=10), Trip(miles=10), Trip(miles=10)]"
        for served in (old, new):
            await box.restart(served)
            for call_id in (None, "first"):
                assert await answers(new, call_id) == "[Trip(km=16), Trip(km=16), Trip(km=16)]"


@pytest.mark.slow
async def test_a_subscription_is_converted_until_the_update(old, new):
    async with Sandbox(old) as box:
        await box.entity(old, "a").drive()
        trips = box.entity(new, "a").watch()
        assert repr(await anext(trips)) == "[Trip(km=16)]"
        await box.restart(new)
        assert repr(await anext(trips)) == "[Trip(km=16)]"
        await trips.aclose()


@pytest.mark.slow
async def test_a_result_that_no_function_covers_waits_and_is_never_guessed(old, new):
    async with Sandbox(old) as box:
        await box.entity(old, "a").drive()
        await box.entity(old, "a", call_id="first").summary()
        assert await box.entity(new, "a").count() == 1
        summary = asyncio.ensure_future(box.entity(new, "a").summary())
        await until(lambda: box.worker.entity_counts.busy)
        await box.restart(new)
        assert (await summary).trips == 1
        with pytest.raises(parti.PartiError, match=r"version 1 .* no function covers") as raised:
            await box.entity(new, "a", call_id="first").summary()
        assert raised.value.executed == parti.Executed.YES


def test_the_version_of_chunks_does_not_count_toward_their_limit(old):
    trip = sys.modules["shop"].Trip(1)
    chunk = kind_for(old).methods["replay"].answer(trip, msgpack=True)
    assert joined_size(chunk, is_first=False) == len(pack({"ok": trip}))
    assert len(join_chunks([chunk] * 100)) < 100 * len(pack({"ok": trip}))


def chain(*sources):
    """Return the class of each release as its own process has it, and its module."""
    found, copy = [], ""
    for version, source in enumerate(sources, 1):
        head = f"import shop_v{version - 1} as v\n" * (version > 1)
        previous = ", previous=v.Account" * (version > 1)
        declaration = f"Account(parti.Entity{previous}):\n    version = {version}"
        if copy:
            imported(f"shop_v{version - 1}", copy)
        copy = HEADER + head + source.replace("Account:", declaration)
        found.append(imported("shop", copy))
    return found


def unit(name, result="Trip", factor=0, before=""):
    source = f"""
@dataclass
class Trip:
    {name}: int
    at: datetime
class TooFar(parti.EntityError): ...
class Account:
    trips: list[Trip] = []
    async def last(self) -> {result}: ...
"""
    function = "@parti.converts(Account)\ndef trip(old: v.Trip, new: Trip):\n"
    return source + f"{function}    new.{name} = old.{before} * {factor}" * bool(factor)


def read(caller, worker, value):
    """Return what a caller makes of the result or the error of a worker's method `last`."""
    sys.modules["shop"], kind = worker, kind_for(worker.Account)
    if isinstance(value, Exception):
        reply = error_answer(value, kind.version, msgpack=True)
    else:
        reply = kind.methods["last"].answer(value, msgpack=True)
    sys.modules["shop"], method = caller, kind_for(caller.Account).methods["last"]
    return Proxy(None, caller.Account, "a", None, 1)._result(method, (ANSWERS.unpack(reply), True))


@pytest.mark.parametrize("hint", ["Trip", "Any"])
def test_results_and_errors_pass_through_each_version_since_the_workers(hint):
    releases = chain(unit("km", hint), unit("m", hint, 1000, "km"), unit("cm", hint, 100, "m"))
    latest = releases[-1]
    at = latest.datetime(2030, 1, 1, tzinfo=latest.ZoneInfo("CET"))  # needs an exact form
    for worker, length in zip(releases, (2, 2_000, 200_000), strict=True):
        trip, expected = worker.Trip(length, at), latest.Trip(200_000, at)
        assert repr(read(latest, worker, trip)) == repr(expected)
        error = worker.TooFar([trip])
        error.longest = trip
        with pytest.raises(latest.TooFar) as raised:
            read(latest, worker, error)
        assert (raised.value.args, raised.value.longest) == (([expected],), expected)


@pytest.mark.parametrize("version", [1, 2])
def test_the_error_of_a_script_has_the_callers_own_classes(monkeypatch, version):
    releases = chain(unit("km"), unit("m", "Trip", 1000, "km"))
    worker, caller = releases[version - 1], releases[-1]
    at = caller.datetime(2030, 1, 1)
    for cls in (worker.Trip, worker.TooFar):
        monkeypatch.setattr(cls, "__module__", "__main__")
    with monkeypatch.context() as patch:
        patch.setitem(sys.modules, "__main__", worker)
        error = worker.TooFar(worker.Trip(2 if version == 1 else 2_000, at))
        reply = ANSWERS.unpack(error_answer(error, version, msgpack=True))
    monkeypatch.undo()
    assert reply.module == "__main__"
    method = kind_for(caller.Account).methods["last"]
    with pytest.raises(caller.TooFar) as raised:
        Proxy(None, caller.Account, "a", None, 1)._result(method, (reply, True))
    assert raised.value.args == (caller.Trip(2_000, at),)


@pytest.mark.parametrize("written", ["__main__", "shop_under_another_name"])
def test_an_error_is_that_of_the_called_module_if_its_own_is_not_known(monkeypatch, written):
    caller = chain(unit("km"), unit("km"))[-1]
    monkeypatch.setitem(_DECLARED["TooFar"], "__main__", caller.v.TooFar)  # the caller's script
    answer = Answer(error=("TooFar", []), module=written)
    for module in (caller, caller.v):
        assert type(answer.raised(module.Account)) is module.TooFar


def test_a_method_that_is_kept_for_older_callers_is_accepted_and_not_converted(tmp_path):
    sources = [unit("km"), unit("m", "v.Trip", 1000, "km"), unit("cm", "v.v.Trip", 100, "m")]
    for count in (1, 2, 3):
        releases = chain(*sources[:count])
        check_shapes(tmp_path / "shapes.json", releases[-1].Account, record=True)
    classes = [releases[0].Trip, releases[1].v.Trip, releases[2].v.v.Trip]
    at = releases[0].datetime(2030, 1, 1, tzinfo=releases[0].ZoneInfo("CET"))
    for caller, expected in zip(releases, classes, strict=True):
        for worker, cls in zip(releases, classes, strict=True):
            assert read(caller, worker, cls(2, at)) == expected(2, at)
    changed = chain(*sources[:2], unit("cm", "Trip", 100, "m"))[-1]
    with pytest.raises(TypeError, match=r"result of Account\.last"):
        check_shapes(tmp_path / "shapes.json", changed.Account, record=True)
    with pytest.raises(parti.PartiError, match="no function covers"):
        read(changed, releases[1], classes[1](2, at))


def test_classes_of_one_name_in_results_do_not_stop_a_worker(release):
    source = """
        def model(): return dataclass(type("Row", (), {}))
        One, Other = model(), model()
        class Account:
            async def one(self) -> One: ...
            async def other(self) -> Other: ...
    """
    results = kind_for(release(source, previous=source)).step.results
    assert [results.of(name).unconverted_since for name in ("one", "show")] == [2, 0]
