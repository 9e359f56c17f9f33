"""The scenarios' load stops quickly, and reports abandoned messages as unknown."""

import asyncio
from typing import Any

import pytest

import parti
from tests.process.history import Outcome
from tests.process.load import GIVEN_UP, Load, Sender


async def test_what_is_given_up_has_an_unknown_outcome(monkeypatch: pytest.MonkeyPatch) -> None:
    launched = asyncio.Event()

    async def never(*_: object, **__: object) -> Any:
        launched.set()
        await asyncio.Event().wait()

    monkeypatch.setattr(parti.Client, "send", never)
    sender = Sender("orders-0.1", "127.0.0.1:1")
    async with Load([sender], give_up_s=0.01):
        await launched.wait()
    assert sender.sent
    assert {(each.outcome, each.reason) for each in sender.sent} == {(Outcome.UNKNOWN, GIVEN_UP)}
    assert sorted(each.number for each in sender.sent) == list(range(1, len(sender.sent) + 1))
