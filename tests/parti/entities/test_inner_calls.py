"""A shared method calls no turn, and returns nothing unsaved."""

from __future__ import annotations

import asyncio
import json
from collections.abc import AsyncIterator
from dataclasses import dataclass

import pytest

import parti
from parti.entities._model.wire import pack
from parti.entities.testing import Sandbox
from tests.parti.entities.kinds import GATES
from tests.support.waiting import until


class Account(parti.Entity):
    booked: list[int] = []

    async def add(self, cents: int) -> int:
        self.booked.append(cents)
        return cents

    async def trickle(self, cents: int) -> AsyncIterator[int]:
        yield await self.add(cents)

    @parti.shared
    async def read(self) -> list[int]:
        return self.booked

    @parti.shared
    async def pay(self, how: str) -> None:
        account = self.entity(Account, "b", call_id="1" if how == "id" else None)
        await account.read()
        if how == "stream":
            await anext(account.trickle(1))
        await (asyncio.gather(account.add(1)) if how == "task" else account.add(1))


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
@pytest.mark.parametrize("how", ["call", "stream", "id", "task"])
async def test_a_shared_method_can_call_no_turn(box: Sandbox, how: str):
    # The caller itself refuses. The receiver's check has the same words, but another error.
    with pytest.raises(parti.HandlerFailed, match=r"TypeError.*Account\.\w+ is a turn.*send tells"):
        await box.entity(Account, "a").pay(how)
    assert await box.entity(Account, "b").read() == []


async def test_a_shared_method_may_reuse_an_id_and_writes_nothing(box: Sandbox):
    for _ in range(2):
        assert await box.entity(Account, "a", call_id="7").read() == []
    assert box.worker.entity_counts.receipt_bytes == 0


@pytest.mark.slow_cases
@pytest.mark.parametrize("name", ["", "chosen", f"{'a' * 32}-2"])
@pytest.mark.parametrize("encode", [json.dumps, pack])
async def test_a_receiver_refuses_a_turn_that_has_a_depth(box, name, encode):
    call = encode({"call": "Account.add", "args": [1], "id": name, "depth": 1})
    reply = await box.client.send(key="b", payload=call)
    assert b"is a turn" in reply.payload
    assert await box.entity(Account, "b").read() == []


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
