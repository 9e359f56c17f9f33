"""A repeated shared method takes no call for another, and returns nothing unsaved."""

from __future__ import annotations

import asyncio
import itertools
from collections.abc import AsyncIterator
from dataclasses import dataclass

import pytest

import parti
from parti.entities._model.inner_calls import Place, Sequence
from parti.entities.testing import Sandbox
from tests.parti.entities.kinds import GATES
from tests.support.waiting import until

RUNS: list[list[int]] = []  # the amounts of each run of `pay`


class Account(parti.Entity):
    booked: list[int] = []

    async def add(self, cents: int) -> int:
        self.booked.append(cents)
        return cents

    async def trickle(self, cents: int) -> AsyncIterator[int]:
        yield await self.add(cents)

    async def read(self) -> list[int]:
        return self.booked

    @parti.shared
    async def pay(self, how: str) -> list[int]:
        async def one(cents: int) -> int:
            account = self.entity(Account, "b", call_id=str(cents) if how == "ids" else None)
            if how == "stream":
                return sum([chunk async for chunk in account.trickle(cents)])
            return await account.add(cents)

        try:
            return list(await asyncio.gather(*map(one, RUNS.pop(0))))
        except parti.NotExecuted as error:
            raise parti.EntityError(error.reason.name, str(error)) from None


@dataclass
class Invoice:
    paid: bool = False


class Customer(parti.Entity):
    invoices: list[Invoice] = [Invoice()]

    def __init__(self) -> None:
        self._index = {"1": self.invoices[0]}
        self._connection = ["open"]

    async def pay(self, *, succeed: bool) -> None:
        self._index["1"].paid = True
        await GATES["bank"].pass_through()
        if not succeed:
            raise parti.EntityError("declined")

    def _find(self) -> Invoice:
        return self._index["1"]

    @parti.shared
    async def is_paid(self) -> bool:
        await GATES["lookup"].pass_through()
        return self._find().paid

    @parti.shared
    async def follow(self) -> AsyncIterator[bool]:
        yield await self.is_paid()

    @parti.shared
    async def status(self) -> tuple[str, bool]:
        return self._connection[0], self.invoices[0].paid


@pytest.fixture
async def box() -> AsyncIterator[Sandbox]:
    GATES.clear()
    async with Sandbox(Account, Customer) as sandbox:
        yield sandbox


@pytest.mark.slow_cases
@pytest.mark.parametrize("how", ["call", "stream", "ids"])
async def test_a_repeat_in_any_order_books_each_amount_once_or_fails(box: Sandbox, how: str):
    amounts, booked = [1, 20, 300], []
    for count, order in itertools.product((1, 2, 3), itertools.permutations(amounts)):
        RUNS[:] = [amounts[:count], list(order)]
        await box.restart()
        name = f"{count}{order}"
        if how == "ids":
            RUNS[:] = [[1000 * len(booked) + x for x in run] for run in RUNS]
        repeated, before = RUNS[1], len(booked)
        await box.entity(Account, "a", call_id=name).pay(how)
        if how == "ids" or order[:count] == tuple(amounts[:count]):
            assert await box.entity(Account, "a", call_id=name).pay(how) == repeated
            booked = await box.entity(Account, "b").read()
            assert sorted(booked[before:]) == sorted(repeated)
            continue
        with pytest.raises(parti.EntityError, match=r"CONFLICT.*of 'b'.*its own call_id"):
            await box.entity(Account, "a", call_id=name).pay(how)
        booked = await box.entity(Account, "b").read()
        assert booked[before:] == amounts[:count]


@pytest.mark.slow
async def test_a_call_begins_however_many_before_it_have_left_while_they_waited():
    sequence = Sequence("Account.add of 'b'")
    first, *cancelled, last = (Place(sequence) for _ in range(2_000))
    waiting = asyncio.create_task(last.wait())
    for place in cancelled:
        place.leave()
    assert not (await asyncio.wait({waiting}, timeout=0.001))[0]
    first.leave()
    await until(waiting.done)


async def test_a_single_call_whose_arguments_vary_gets_its_first_answer(box: Sandbox):
    RUNS[:] = [[1], [2]]
    for _ in range(2):
        assert await box.entity(Account, "a", call_id="7").pay("call") == [1]


async def test_the_calls_of_a_method_without_a_chosen_id_are_compared_too(box: Sandbox):
    before = box.worker.entity_counts.receipt_bytes
    await box.entity(Account, "c").add(1)
    plain = box.worker.entity_counts.receipt_bytes - before
    RUNS[:] = [[1]]
    await box.entity(Account, "a").pay("call")
    assert box.worker.entity_counts.receipt_bytes - before > 2 * plain


@pytest.mark.slow_cases
@pytest.mark.parametrize("succeed", [False, True])
@pytest.mark.parametrize("streams", [False, True])
async def test_a_shared_method_returns_from_an_index_only_what_is_saved(box, succeed, streams):
    customer = box.entity(Customer, "a")

    async def read():
        return any([x async for x in customer.follow()]) if streams else await customer.is_paid()

    reading = asyncio.create_task(read())
    await GATES["lookup"].reached.wait()
    paying = asyncio.create_task(customer.pay(succeed=succeed))
    await GATES["bank"].reached.wait()
    GATES["lookup"].open.set()
    assert await customer.status() == ("open", False)  # a method without the index does not wait
    assert not reading.done()
    GATES["bank"].open.set()
    await until(paying.done)
    assert (paying.exception() is None) == succeed
    assert await reading is succeed
