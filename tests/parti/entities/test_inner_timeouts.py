"""The timeouts of a shared method's calls, and its outcome when one of them fails."""

from __future__ import annotations

from collections.abc import AsyncIterator

import pytest

import parti
from parti.entities._model.sending import Caller
from parti.entities.testing import Sandbox


class Purse(parti.Entity):
    @parti.shared
    async def add(self, cents: int) -> int:
        return cents

    @parti.shared
    async def trickle(self) -> AsyncIterator[int]:
        yield 5

    @parti.shared
    async def pay(self, keys: list[str], how: str, wait: float | None = None) -> None:
        for key in keys:
            purse = self.entity(Purse, key, **({"timeout": wait} if wait else {}))
            if how == "stream":
                _ = [each async for each in purse.trickle()]
            else:
                try:
                    await purse.add(5)
                except parti.NotExecuted:
                    if how == "caught":
                        raise parti.EntityError("declined") from None
                    raise


@pytest.fixture(autouse=True)
def timeouts(monkeypatch):
    """Record the timeout of each key's call, and fail the calls of three keys."""
    seen = {}
    errors = {
        "shed": parti.NotExecuted("shed", parti.Reason.DEADLINE_EXCEEDED),
        "late": parti.UnknownOutcome("late", parti.Reason.DEADLINE_EXCEEDED),
        "wrong": parti.NotExecuted("wrong", parti.Reason.INVALID_ARGUMENT),
    }

    def tapped(send):
        def sending(caller, *arguments):
            seen[caller.key] = caller.timeout_s
            if caller.key in errors:
                raise errors[caller.key]
            return send(caller, *arguments)

        return sending

    for name in ("ask", "_open"):
        monkeypatch.setattr(Caller, name, tapped(getattr(Caller, name)))
    return seen


@pytest.mark.parametrize("how", ["call", "stream"])
async def test_only_a_call_without_a_timeout_inherits_the_deadline(timeouts, how):
    async with Sandbox(Purse) as box:
        for wait in (60.0, 30.0, 10.0):
            await box.entity(Purse, "a", timeout=20).pay(["b"], how, wait)
            assert timeouts["b"] == wait
        await box.entity(Purse, "a", timeout=20).pay(["b"], how)
        assert timeouts["b"] < 21
        await box.entity(Purse, "a", timeout=100).pay(["b"], how)
        assert timeouts["b"] == 30


async def test_failures_are_reported_at_once():
    async with Sandbox(Purse) as box:
        pay = box.entity(Purse, "a", timeout=20).pay
        for keys, wait in [(["b", "shed"], None), (["late"], None), (["wrong"], 10.0)]:
            with pytest.raises(parti.HandlerFailed, match=keys[-1]):
                await pay(keys, "call", wait)
        with pytest.raises(parti.EntityError, match="declined"):
            await pay(["b", "shed"], "caught")
