"""A turn that waits for newer code runs its method once, and holds back only what it must."""

from dataclasses import make_dataclass

import pytest

import parti
from parti.entities import _limits as limits
from parti.entities._model.proxy import Proxy
from parti.entities.testing import Sandbox
from tests.parti.entities.evolution import Impatient, WaitsError
from tests.parti.entities.maps.scripted import Script, Scripted, put

pytestmark = pytest.mark.slow
WAIT_S = limits.DUE_WAITING_MS / 1000


def release(runs, *fields):  # noqa: C901 - a class
    Code = make_dataclass("Code", [("digits", str), *fields])  # noqa: N806 - a class

    class Login(parti.Entity):
        code: Code | None = None
        notes: list[str] = []

        async def use_sms(self) -> None:
            self.code = Code("0", "sms")

        async def send(self, digits: str) -> None:
            runs.append(digits)
            self.code = Code(digits) if digits else self.code
            self.notes.append(digits)

        async def note(self, text: str) -> None:
            self.notes.append(text)

        async def forget(self) -> None:
            self.code = None

        async def plan(self) -> None:
            self.remind(Login.send, "1", after=1)
            self.remind(Login.note, "reminder", after=2)

        async def plan_with_sms(self) -> None:
            self.remind(Login.take, Code("1", "sms"), after=1)
            self.remind(Login.note, "reminder", after=2)

        async def take(self, code: Code) -> None:
            self.notes.append(code.channel)

        async def tell_both(self) -> None:
            self.tell(Login.send, "k", "1")
            self.tell(Login.note, "k", "behind")

        async def tell_note(self) -> None:
            self.tell(Login.note, "k", "other")

        async def read(self) -> list[str]:
            return self.notes

    return Login


@pytest.fixture
async def rolled_back():
    """Yield a sandbox whose entity has a field that its code lacks, both releases, and the runs."""
    runs = []
    old, new = release(runs), release(runs, ("channel", str, "mail"))
    async with Sandbox(new, partitions=1) as box:
        await box.entity(new, "k").use_sms()
        await box.restart(old)
        yield box, old, new, runs


async def attempt(box, kind, call_id, digits):
    await Proxy(Impatient(box.client), kind, "k", call_id, 30).send(digits)


async def waits(*arguments):
    with pytest.raises(WaitsError, match="`channel`"):
        await attempt(*arguments)


async def test_retries_do_not_run_the_method_until_newer_code_is_back(rolled_back):
    box, old, new, runs = rolled_back
    for text in "abc":
        await waits(box, old, "id", "1")
        await box.entity(old, "k").note(text)
    assert (runs, box.worker.entity_counts.dropped_fields) == (["1"], 1)
    await box.restart(new)
    await attempt(box, new, "id", "1")
    assert (runs, await box.entity(new, "k").read()) == (["1", "1"], [*"abc1"])


async def test_a_retry_runs_with_other_arguments_or_after_the_value_is_gone(rolled_back):
    box, old, _, runs = rolled_back
    await waits(box, old, "first", "1")
    await waits(box, old, "second", "2")
    await attempt(box, old, "first", "")
    await box.entity(old, "k").forget()
    await attempt(box, old, "second", "2")
    assert runs == ["1", "2", "", "2"]


async def test_the_least_recently_retried_turn_is_forgotten(rolled_back, monkeypatch):
    box, old, _, runs = rolled_back
    monkeypatch.setattr(limits, "WAITING_TURNS_MAX", 2)
    for name in "abacab":
        await waits(box, old, name, name)
    assert runs == [*"abcb"]


@pytest.mark.parametrize("is_tell", [False, True])
async def test_a_reminder_or_tell_runs_once_and_holds_back_only_its_senders_tells(
    rolled_back, is_tell
):
    box, old, new, runs = rolled_back
    await (box.entity(old, "sender").tell_both() if is_tell else box.entity(old, "k").plan())
    await box.advance(5)
    await box.entity(old, "other").tell_note()
    await box.advance(4 * WAIT_S)
    unblocked = ["other"] if is_tell else ["reminder", "other"]
    assert (runs, await box.entity(old, "k").read()) == (["1"], unblocked)
    assert box.worker._calls.scheduler.failing() == {"Login": 1}
    await box.restart(new)
    await box.advance(WAIT_S)
    assert await box.entity(new, "k").read() == [*unblocked, "1", *["behind"] * is_tell]


async def test_a_reminder_with_a_newer_argument_holds_back_no_other():
    old, new = release([]), release([], ("channel", str, "mail"))
    async with Sandbox(new, partitions=1) as box:
        await box.entity(new, "k").plan_with_sms()
        await box.restart(old)
        await box.advance(5)
        assert await box.entity(old, "k").read() == ["reminder"]
        await box.restart(new)
        await box.advance(WAIT_S)
        assert await box.entity(new, "k").read() == ["reminder", "sms"]


def with_map(runs, *fields):
    Code = make_dataclass("Code", [("digits", str), *fields])  # noqa: N806 - a class

    class Logins(Scripted):
        code: Code | None = None
        codes: parti.Map[str, Code]

        async def plan(self) -> None:
            self.code = Code("0", "sms")
            put(self.codes, {key: Code("0", "sms") for key in "abc"})
            self.remind(Logins.send, after=1)

        async def send(self) -> None:
            runs.append(len(await self.codes.page()))
            self.codes["b"] = Code("1")

    return Logins


async def edit(entity, key):
    (await entity.codes.get(key)).digits = "2"


@pytest.mark.parametrize(
    ("change", "digits"),
    [
        (lambda entity: entity.codes.__delitem__("b"), "1"),
        (lambda entity: entity.codes.clear(), "1"),
        (lambda entity: edit(entity, "b"), "2"),
    ],
)
async def test_a_reminder_runs_again_only_when_its_entry_is_gone_or_changed(change, digits):
    runs = []
    old, new = with_map(runs), with_map(runs, ("channel", str, "mail"))
    async with Sandbox(new, partitions=1) as box:
        await box.entity(new, "k").plan()
        await box.restart(old)
        await box.advance(5)
        script = Script(box, proxy=lambda: box.entity(old, "k"))
        await script.turn(lambda entity: edit(entity, "a"))
        await script.turn(lambda entity: entity.codes.__delitem__("c"))
        await script.turn(lambda entity: setattr(entity, "code", None))
        await box.advance(WAIT_S)
        assert runs == [3]
        await script.turn(change)
        for _ in range(2):
            await box.advance(WAIT_S)
        assert (len(runs), (await script.all("codes"))["b"].digits) == (2, digits)
