"""Private attributes, `__init__` and tasks: a write is saved, or it is reported."""

from __future__ import annotations

import asyncio
from dataclasses import dataclass

import pytest

import parti
from parti.entities import _limits as limits
from parti.entities.testing import Sandbox
from tests.parti.entities.kinds import GATES, Log
from tests.support.waiting import until

TASKS: list[asyncio.Task] = []


@dataclass
class Order:
    id: str
    paid: bool = False
    price: float = 0  # an int, which is converted without replacing the order


class Book(parti.Entity):
    orders: list[Order] = parti.field(list)
    history: list[Order] = parti.field(list)

    def __init__(self) -> None:
        self._by_id = {order.id: order for order in self.orders}
        self._attempts = 0

    async def add(self, name: str, *, fail: bool = False) -> None:
        self.orders.append(self._by_id.setdefault(name, Order(name)))
        if fail:
            raise parti.EntityError

    async def pay(self, name: str) -> bool:
        if name in self._by_id:
            self._by_id[name].paid = True
        return name in self._by_id

    async def archive(self) -> None:
        self.history += self.orders

    async def attempt(self) -> None:
        self._attempts += 1
        raise parti.EntityError(self._attempts)

    async def erase(self) -> None:
        self.delete_state()

    @parti.shared
    async def paid(self) -> list[bool]:
        return [order.paid for order in self.orders + self.history]

    @parti.shared
    async def pay_shared(self, name: str) -> None:
        self._by_id[name].paid = True

    @parti.shared
    async def cache(self) -> None:
        self._cached = 1


class Seeded(parti.Entity):
    names: list[str] = parti.field(list)
    count: int = 0

    def __init__(self) -> None:
        self.names.append("first")
        self.count = 10

    async def add(self) -> tuple[list[str], int]:
        self.count += 1
        return self.names, self.count

    @parti.shared
    async def read(self) -> tuple[list[str], int]:
        return self.names, self.count


class Resetting(Seeded, name="Seeded"):
    def __init__(self) -> None:
        self._names = self.names = []


class Busy(Log):
    async def start(self, job: str, gate: str = "") -> None:
        TASKS.append(asyncio.create_task(getattr(self, job)()))
        if gate:
            await GATES[gate].pass_through()

    async def hold_library_task(self) -> None:
        call = asyncio.create_task(self.entity(Log, "b").add_slowly("g"))
        self._tasks = {"calls": {call}}
        TASKS.append(call)

    async def gather_calls(self) -> None:
        await asyncio.gather(self.entity(Log, "b").add())

    async def handle_failure(self) -> None:
        await asyncio.gather(self._fail(), return_exceptions=True)

    @parti.shared
    async def start_shared(self) -> None:
        TASKS.append(asyncio.create_task(self._spawn()))

    async def _spawn(self) -> None:
        TASKS.append(asyncio.create_task(asyncio.sleep(3600)))
        await asyncio.Event().wait()

    async def _call(self) -> int:
        return await self.entity(Busy, self.key).add("from the task")

    async def _assign(self) -> None:
        self.lines = ["lost"]

    async def _append(self) -> None:
        self.lines.append("lost")

    async def _fail(self) -> None:
        raise KeyError("made-up")


@pytest.fixture
async def box():
    TASKS.clear()
    GATES.clear()
    async with Sandbox(Book, Seeded, Busy, Log, drain_timeout=5) as sandbox:
        yield sandbox
        GATES["g"].open.set()


@pytest.mark.slow
async def test_a_change_through_a_private_index_is_saved(box):
    book = box.entity(Book, "a")
    for name in "12":
        await book.add(name)
    await book.pay("1")
    await box.restart()
    assert await book.paid() == [True, False]
    await book.pay("2")
    await box.restart()
    assert await book.paid() == [True, True]


async def test_the_index_is_rebuilt_after_a_failed_turn_and_after_deletion(box, caplog):
    book = box.entity(Book, "a")
    await book.add("1")
    with pytest.raises(parti.EntityError):
        await book.add("2", fail=True)
    assert [await book.pay(name) for name in "12"] == [True, False]
    assert await book.paid() == [True]
    assert "outside a turn" not in caplog.text
    await book.erase()
    assert not await book.pay("1")


async def test_a_failed_turn_that_changed_no_field_keeps_private_attributes(box):
    for count in "12":
        with pytest.raises(parti.EntityError, match=count):
            await box.entity(Book, "a").attempt()


async def test_one_object_in_two_fields_becomes_two_copies_with_a_warning(box, caplog):
    book = box.entity(Book, "a")
    await book.add("1")
    await book.archive()
    await book.pay("1")
    assert await book.paid() == [True, False]
    assert "two places" in caplog.text


async def test_writes_of_a_shared_method_are_reported(box, caplog):
    book = box.entity(Book, "a")
    await book.add("1")
    with pytest.raises(parti.HandlerFailed, match="is shared and changed"):
        await book.pay_shared("1")
    await book.add("2")
    assert await book.paid() == [False, False]
    await book.cache()
    assert "self._cached" in caplog.text


@pytest.mark.slow
async def test_init_sets_the_fields_of_a_new_entity_only(box, caplog):
    seeded = box.entity(Seeded, "a")
    assert await seeded.read() == (["first"], 10)
    assert await seeded.add() == (["first"], 11)
    await box.restart()
    assert await seeded.add() == (["first"], 12)
    assert "changes the field count" in caplog.text
    await box.restart(Resetting)
    with pytest.raises(parti.HandlerFailed, match="refers to the discarded value"):
        await seeded.add()


@pytest.mark.slow_cases
@pytest.mark.parametrize("start", ["turn", "shared"])
@pytest.mark.parametrize("end", ["move", "sleep"])
async def test_tasks_and_their_children_are_cancelled_wherever_they_are_kept(box, start, end):
    busy = box.entity(Busy, "a")
    await (busy.start("_spawn") if start == "turn" else busy.start_shared())
    await until(lambda: len(TASKS) == 2)
    await (box.move("a") if end == "move" else box.advance(301))
    await until(lambda: all(task.cancelled() for task in TASKS))


async def test_a_library_task_is_cancelled_only_if_the_entity_holds_it(box):
    await box.entity(Busy, "a").hold_library_task()  # its call opens the worker's shared client
    await GATES["g"].reached.wait()
    await box.advance(301)
    await until(TASKS[0].cancelled)
    await box.entity(Busy, "c").start("_call")
    assert await TASKS[1] == 1


async def test_a_task_calls_entities_after_the_turn_that_started_it(box, monkeypatch, caplog):
    monkeypatch.setattr(limits, "AWAITED_CALL_S", 0)
    turn = asyncio.ensure_future(box.entity(Busy, "a").start("_call", "g"))
    await until(lambda: "waits for the end of Busy.start" in caplog.text)
    GATES["g"].open.set()
    await turn
    assert await TASKS[0] == 1


async def test_a_turn_cannot_wait_for_an_entity_through_gather(box, monkeypatch):
    monkeypatch.setattr(limits, "AWAITED_CALL_S", 0)
    with pytest.raises(parti.HandlerFailed, match=r"cannot wait for Log\.add"):
        await box.entity(Busy, "a").gather_calls()


@pytest.mark.slow_cases
@pytest.mark.parametrize(
    ("job", "logged"),
    [
        ("_assign", "Busy.lines cannot be saved outside a turn"),
        ("_append", "changed outside a turn"),
        ("_fail", "made-up"),
    ],
)
async def test_a_write_or_failure_of_a_task_is_logged(box, caplog, job, logged):
    await box.entity(Busy, "a").start(job)
    await until(TASKS[0].done)
    assert await box.entity(Busy, "a").add() == 1
    assert logged in caplog.text


async def test_a_failure_that_a_turn_or_task_handles_is_not_logged(box, caplog):
    await box.entity(Busy, "a").handle_failure()
    await box.entity(Busy, "a").start("handle_failure")
    await TASKS[0]
    assert "made-up" not in caplog.text


async def test_an_id_reused_with_other_arguments_is_refused_and_counted(box):
    named = box.entity(Log, "a", call_id="order-7")
    assert [await named.add(), await named.add(line="x")] == [1, 1]
    await box.client.send(key="a", payload='{"call": "Log.add", "args": ["x"], "id": "order-7"}')
    assert box.worker.entity_counts.reused_ids == 0
    await box.restart()
    with pytest.raises(parti.NotExecuted, match="'order-7'"):
        await named.add("other")
    assert box.worker.entity_counts.reused_ids == 1


class Gatherer(Log):
    async def gather_two(self) -> None:
        first = asyncio.ensure_future(self.entity(Log, "b").add())
        await asyncio.sleep(0)
        limits.AWAITED_CALL_S = 90  # the second call is still waiting when the first is refused
        TASKS.append(asyncio.ensure_future(self.entity(Log, "c").add()))
        await asyncio.gather(first, TASKS[-1])


async def test_no_call_of_a_refused_gather_runs_after_the_turn_has_failed(monkeypatch):
    monkeypatch.setattr(limits, "AWAITED_CALL_S", 0)
    async with Sandbox(Log, Gatherer) as box:
        with pytest.raises(parti.HandlerFailed, match="cannot wait"):
            await box.entity(Gatherer, "a").gather_two()
        with pytest.raises(RuntimeError, match="cannot wait"):
            await TASKS[-1]
        assert await box.entity(Log, "c").read() == []
