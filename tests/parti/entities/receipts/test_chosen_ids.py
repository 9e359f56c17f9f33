"""A chosen call id holds for a day, in the database and not in memory."""

import asyncio
from dataclasses import field, make_dataclass

import pytest

import parti
from parti.entities.stores import _kept_calls, postgres
from parti.entities.testing import Sandbox
from tests.parti.entities.databases import on_both
from tests.parti.entities.tapped import Gate, select
from tests.parti_host.inspection_helpers import run
from tests.support.waiting import until

HOUR_S = 3_600
GATE: list[Gate] = []


class Account(parti.Entity):
    cents: int = 0

    async def pay(self, cents: int) -> int:
        self.cents += cents
        if self.cents < 0:
            raise parti.EntityError("overdrawn")
        return self.cents

    async def hold(self) -> None:
        await GATE.pop().pass_through()

    async def close(self, *, erase: bool) -> None:
        self.erase_entity() if erase else self.delete_state()

    @parti.shared
    async def read(self) -> int:
        return self.cents


@pytest.fixture
async def box(store, monkeypatch):
    monkeypatch.setenv("PARTI_ENTITY_REPAIRS", "true")
    async with Sandbox(Account, store=store, partitions=1) as sandbox:
        yield sandbox


def pay(box, call_id, cents=1, key="a"):
    return box.entity(Account, key, call_id=call_id).pay(cents)


async def rows_in(url):
    return (await select(url, "SELECT count(*) FROM parti_call"))[0][0]


@pytest.mark.slow_cases
@on_both
async def test_an_id_holds_for_a_day_with_its_result_or_error(box, url):
    assert await pay(box, "1", 5) == 5
    with pytest.raises(parti.EntityError):
        await pay(box, "2", -7)
    await pay(box, None, 10)
    await box.restart(after=23 * HOUR_S)
    assert box.worker.entity_counts.receipt_bytes == 0
    assert await pay(box, "1", 5) == 5
    with pytest.raises(parti.EntityError):
        await pay(box, "2", -7)
    with pytest.raises(parti.NotExecuted) as refusal:
        await pay(box, "1", 6)
    assert (refusal.value.reason, await rows_in(url)) == (parti.Reason.CONFLICT, 2)
    await box.advance(2 * HOUR_S)
    assert (await rows_in(url), await pay(box, "1", 6)) == (0, 21)


@pytest.mark.parametrize(
    ("call_id", "options"), [(None, {}), ("~random-1", {}), ("1", {"remember_calls": 300})]
)
async def test_other_ids_cost_no_lookup_and_no_row(store, call_id, options):
    async with Sandbox(Account, store=store, **options) as box:
        await pay(box, call_id)
    assert not store.calls["kept"]
    assert not [one.calls for (writes,) in store.calls["commit"] for one in writes if one.calls]


async def test_a_release_that_adds_a_parameter_recognizes_earlier_calls(box):
    class Newer(parti.Entity, name="Account"):
        cents: int = 0

        async def pay(self, cents: int, note: str = "", *, fee: int = 0) -> int:
            raise AssertionError(cents, note, fee)

    await pay(box, "1", 5)
    await box.restart(Newer, after=HOUR_S)
    account = box.entity(Newer, "a", call_id="1")
    assert await account.pay(5) == await account.pay(cents=5, note="", fee=0) == 5
    with pytest.raises(parti.NotExecuted, match="other arguments"):
        await account.pay(5, fee=1)


def shop(hint):
    class Shop(parti.Entity):
        count: int = 0

        async def buy(self, order: hint) -> int:
            self.count += 1
            return self.count

    return Shop


async def is_repeat(box, kind, order):
    try:
        return await box.entity(kind, "a", call_id="1").buy(order) == 1
    except parti.NotExecuted as error:
        assert "new id only if" in str(error)  # noqa: PT017 - one of two outcomes
        return False


async def test_a_release_that_adds_a_field_to_an_argument_recognizes_earlier_calls(store):
    old = make_dataclass("Line", [("n", int)])
    new = make_dataclass("Line", [("n", int), ("tags", list[str], field(default_factory=list))])
    async with Sandbox(older := shop(list[old]), store=store) as box:
        assert await is_repeat(box, older, [old(1), old(2)])
        await box.restart(newer := shop(list[new]), after=HOUR_S)
        assert await is_repeat(box, older, [old(1), old(2)])
        assert await is_repeat(box, newer, [new(1), new(2)])
        assert not await is_repeat(box, newer, [new(1), new(3)])
        assert not await is_repeat(box, newer, [new(1), new(2, ["gift"])])


async def test_another_class_with_equal_fields_is_another_argument(store):
    credit, debit = (make_dataclass(x, [("n", int)]) for x in ("Credit", "Debit"))
    async with Sandbox(kind := shop(credit | debit), store=store) as box:
        assert await is_repeat(box, kind, credit(5))
        assert await is_repeat(box, kind, credit(5))
        assert not await is_repeat(box, kind, debit(5))


async def test_later_calls_and_reads_wait_behind_a_lookup(box, store):
    account, gate = box.entity(Account, "a"), store.hold_call("kept")
    calls = asyncio.gather(pay(box, "1", 1), account.pay(10), pay(box, "2", 100))
    await gate.reached.wait()
    read = asyncio.ensure_future(account.read())
    await box.entity(Account, "other").pay(1)
    assert not read.done()
    gate.open.set()
    assert await calls == [1, 11, 111]
    await read


async def test_a_call_keeps_its_place_when_its_lookup_fails(box, store):
    account, gate = box.entity(Account, "a"), store.hold_answer("kept", lose=True)
    await account.read()
    calls = asyncio.gather(pay(box, "1", 1), account.read(), account.pay(10))
    await gate.reached.wait()
    await until(lambda: box.worker._calls.partitions.of(0).entities["Account", "a"].users == 3)
    gate.open.set()
    assert await calls == [1, 1, 11]


@pytest.mark.slow
async def test_a_call_whose_lookup_keeps_failing_does_not_run(box, store):
    await box.entity(Account, "a").read()
    store.away = True
    with pytest.raises(parti.NotExecuted, match="the database is away"):
        await box.entity(Account, "a", call_id="1", timeout=1.1).pay(1)
    store.away = False
    assert await box.entity(Account, "a").read() == 0


async def test_a_failing_lookup_does_not_hold_up_a_move(box, store):
    async def fail(_real):
        store.once["kept"] = fail
        raise ConnectionError

    store.once["kept"] = fail
    call = asyncio.ensure_future(box.entity(Account, "a", call_id="1", timeout=600).pay(1))
    await until(lambda: store.calls["kept"])
    await box.move("a")
    store.once.clear()
    assert await call == 1


@pytest.mark.parametrize("first_is", ["saved", "queued"])
async def test_a_repeat_that_waits_longer_than_its_receipt_lasts_does_not_run(box, first_is):
    early, late = Gate(), Gate()
    GATE[:], account = [late, early], box.entity(Account, "a")
    calls = [asyncio.ensure_future(x) for x in (account.hold(), pay(box, "1"), account.hold())]
    await early.reached.wait()
    if first_is == "saved":
        early.open.set()
        await calls[1]
    repeat = asyncio.ensure_future(pay(box, "1"))
    loaded = box.worker._calls.partitions.of(0).entities["Account", "a"]
    await until(lambda: loaded.turns == (2 if first_is == "saved" else 4) and loaded.gate is None)
    early.open.set()
    await calls[1]
    await box.advance(HOUR_S)
    late.open.set()
    assert (await repeat, await account.read()) == (1, 1)
    await asyncio.gather(*calls)


async def test_a_repair_that_waits_longer_than_its_receipt_lasts_does_not_run_twice(box):
    early, late = Gate(), Gate()
    GATE[:], account, calls = [late, early], box.entity(Account, "a"), []
    await account.pay(1)
    loaded = box.worker._calls.partitions.of(0).entities["Account", "a"]
    for _ in range(2):
        for call in (account.hold(), run(box, "delete", "Account", "a", "--id", "1")):
            calls.append(asyncio.ensure_future(call))
            await until(lambda: loaded.turns == len(calls) and loaded.gate is None)
    early.open.set()
    await calls[1]
    await box.advance(HOUR_S)
    late.open.set()
    await asyncio.gather(*calls)
    assert box.worker.entity_counts.repeats == 1


@pytest.mark.slow_cases
@on_both
@pytest.mark.parametrize("at_once", [2, 100])
async def test_an_erasure_forgets_only_the_entitys_earlier_ids(box, url, monkeypatch, at_once):
    for module in (_kept_calls, postgres):
        monkeypatch.setattr(module, "ERASED_CALLS_MAX", at_once)
    for call_id in "12345":
        await pay(box, call_id)
    await pay(box, "1", key="other")
    await box.entity(Account, "other").close(erase=False)
    await box.entity(Account, "a", call_id="erasure").close(erase=True)
    assert await rows_in(url) == (1 if at_once > 5 else 5)
    await box.restart(after=HOUR_S)
    assert [await pay(box, call_id, 10) for call_id in "2345"] == [10, 20, 30, 40]
    await box.advance(HOUR_S)
    assert (await rows_in(url), await pay(box, "5", 10)) == (5, 40)
    assert await pay(box, "1", key="other") == 1
    assert await box.entity(Account, "other").read() == 0


@on_both
async def test_the_command_erases_the_ids_of_an_entity_without_state(box, url):
    await pay(box, "1")
    await box.entity(Account, "a").close(erase=False)
    assert "erased" in (await run(box, "delete", "Account", "a", "--erase")).stdout
    assert await rows_in(url) == 0
    assert "no saved state" in (await run(box, "delete", "Account", "a", "--erase")).stderr
