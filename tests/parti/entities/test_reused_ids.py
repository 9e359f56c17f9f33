"""The ids of the calls that shared methods and subscriptions make are never used twice."""

from __future__ import annotations

import json
from collections.abc import AsyncIterator
from contextlib import aclosing

import pytest

import parti
from parti.entities.testing import Sandbox
from parti_common.formats.entity_calls import ROUTE_HEADER
from tests.parti.entities.tapped import Tapped
from tests.support.waiting import until


class Lot(parti.Entity):
    bids: list[str] = []

    async def bid(self, who: str) -> list[str]:
        self.bids.append(who)
        return self.bids

    @parti.shared
    async def place(self, who: str) -> list[str]:
        return await self.entity(Lot, "other").bid(who)

    @parti.shared
    async def has(self, who: str) -> bool:
        return who in self.bids

    @parti.shared
    async def follow(self) -> AsyncIterator[int]:
        async for _ in self.changes():
            yield len(await self.entity(Lot, "other").bid("watcher"))


@pytest.fixture
async def box(store: Tapped) -> AsyncIterator[Sandbox]:
    async with Sandbox(Lot, store=store, drain_timeout=1) as sandbox:
        yield sandbox


async def routed(box: Sandbox, method: str, who: str) -> dict:
    call = json.dumps({"call": f"Lot.{method}", "args": [who], "id": "7"})
    reply = await box.client.send(key="vase", payload=call, headers={ROUTE_HEADER: "1"})
    return json.loads(reply.payload)


@pytest.mark.slow
async def test_the_route_refuses_a_shared_calls_id_with_other_arguments_also_after_a_move(
    box: Sandbox,
) -> None:
    assert await routed(box, "place", "ann") == {"ok": ["ann"]}
    await until(lambda: not box.worker._committer._queue)
    await box.entity(Lot, "vase").bid("saved after the receipt")
    for _ in range(2):
        assert await routed(box, "place", "ann") == {"ok": ["ann"]}
        assert (await routed(box, "place", "bob"))["code"] == "CONFLICT"
        await box.restart()


async def test_the_sdk_gets_a_conflict_too(box: Sandbox) -> None:
    lot = box.entity(Lot, "vase", call_id="7")
    assert await lot.place("ann") == ["ann"]
    with pytest.raises(parti.NotExecuted, match=r"'7' of Lot\.place") as refusal:
        await lot.place("bob")
    assert refusal.value.reason is parti.Reason.CONFLICT


async def test_a_method_that_only_reads_may_reuse_an_id_and_writes_nothing(box: Sandbox) -> None:
    assert await routed(box, "has", "ann") == await routed(box, "has", "bob") == {"ok": False}
    assert box.worker.entity_counts.receipt_bytes == 0


@pytest.mark.slow
async def test_a_subscription_that_starts_again_gets_no_remembered_answers(box: Sandbox) -> None:
    async with aclosing(box.entity(Lot, "vase").follow()) as counts:
        assert await anext(counts) == 1
        await box.restart()
        await box.entity(Lot, "vase").bid("ann")
        assert await anext(counts) > 1
