"""Interceptors guard the response of an earlier run, and their rejection is not saved."""

import asyncio
import contextlib
from collections.abc import AsyncIterator

import pytest

import parti
from parti.entities.testing import Sandbox
from tests.parti.entities.tapped import Gate

GATE: list[Gate] = []


class ForbiddenError(parti.EntityError):
    pass


class Account(parti.Entity):
    runs: int = 0

    def __init__(self) -> None:
        if self.key == "closed" and GATE:
            raise ForbiddenError

    async def pay(self, cents: int) -> int:
        self.runs += 1
        return cents

    @parti.resumable
    async def speak(self) -> AsyncIterator[int]:
        self.runs += 1
        yield self.runs
        await GATE[0].pass_through()


@contextlib.asynccontextmanager
async def only_alice(call):
    if call.headers.get("user") != "alice":
        raise ForbiddenError
    yield


def account(box, user):
    return box.entity(Account, "a", call_id="1", headers={"user": user})


async def test_another_user_learns_nothing_and_blocks_nothing():
    async with Sandbox(Account, interceptors=[only_alice]) as box:
        for after_s in (0, 0, 3_600):
            for cents in (5, 6):  # a conflict would reveal the first call's arguments
                with pytest.raises(ForbiddenError):
                    await account(box, "bob").pay(cents)
            assert await account(box, "alice").pay(5) == 5
            await box.restart(after=after_s)
        assert box.worker.entity_counts.turns == 0


async def test_another_user_cannot_join_a_running_stream():
    GATE[:] = [Gate()]
    async with Sandbox(Account, interceptors=[only_alice]) as box:
        first, again = account(box, "alice").speak(), account(box, "alice").speak()
        assert await anext(first) == 1
        with pytest.raises(ForbiddenError):
            await anext(account(box, "bob").speak())
        assert await anext(again) == 1
        GATE[0].open.set()
        assert [[x async for x in chunks] for chunks in (first, again)] == [[], []]


async def test_an_error_of_init_is_not_saved():
    GATE[:] = [Gate()]
    async with Sandbox(Account) as box:
        with pytest.raises(ForbiddenError):
            await box.entity(Account, "closed", call_id="1").pay(5)
        GATE.clear()
        assert await box.entity(Account, "closed", call_id="1").pay(5) == 5


async def test_a_rejected_retry_with_a_random_id_does_not_claim_that_nothing_was_saved():
    async with Sandbox(Account, interceptors=[only_alice]) as box:
        calls = (
            box.entity(Account, "a", call_id="~random-1", headers={"user": user}, timeout=seconds)
            for user, seconds in (("alice", 30), ("expired", 0.3))
        )
        assert await next(calls).pay(5) == 5
        (error,) = await asyncio.gather(next(calls).pay(5), return_exceptions=True)
        assert isinstance(error, parti.UnknownOutcome)
