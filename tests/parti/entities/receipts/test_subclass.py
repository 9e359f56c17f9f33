"""A store that extends or wraps a built-in one keeps its guarantees."""

import pytest

import parti
from parti.entities import _limits as limits
from parti.entities.stores import store_at
from parti.entities.testing import Sandbox
from tests.parti.entities.databases import on_both
from tests.parti.entities.encrypting import Encrypting
from tests.parti.entities.tapped import select


class Account(parti.Entity):
    cents: int = 0

    async def charge(self, cents: int) -> str:
        self.cents += cents
        return f"secret {self.cents}"


def subclass_at(url):
    class Unchanged(type(store_at(url))):
        pass

    return Unchanged(url.removeprefix("sqlite:///"))


@pytest.mark.slow_cases
@on_both
@pytest.mark.parametrize("encrypts", [False, True])
async def test_a_call_id_outlasts_its_receipt(url, encrypts, monkeypatch):
    monkeypatch.setattr(limits, "RECEIPT_CACHE_BYTES_MAX", 0)
    store = Encrypting(store_at(url)) if encrypts else subclass_at(url)
    async with Sandbox(Account, store=store) as box:
        account = box.entity(Account, "a", call_id="order-1")
        assert await account.charge(100) == "secret 100"
        rows = await select(
            url, "SELECT data FROM parti_receipt UNION SELECT answer FROM parti_call"
        )
        assert [b"secret" in data for (data,) in rows] == [not encrypts] * 2
        for seconds in (0, 600, 23 * 3_600):
            await box.restart(after=seconds)
            assert await account.charge(100) == "secret 100"
        await box.restart(after=2 * 3_600)
        assert await account.charge(100) == "secret 200"
