"""Items of a PartiCluster's spec beside those that clients add."""

import pytest

import parti
from parti.testing import FakeSidecar
from parti_proto.admin_pb2 import DeclaredItem, DeclareItemsRequest
from parti_shard.errors import Executed, PartiError, Reason, refuse
from parti_sidecar.admin_api.declared_items import declare_items
from parti_sidecar.kv_api.calls import KvCalls


async def declare(fake: FakeSidecar, *items: DeclaredItem) -> tuple[int, int]:
    reply = await declare_items(KvCalls(fake.store), DeclareItemsRequest(items=items), 0)
    return reply.written, reply.removed


async def test_only_declared_items_follow_the_list() -> None:
    many = [DeclaredItem(set="many", name=str(number)) for number in range(999)]
    async with FakeSidecar() as fake, parti.Client(fake.address) as client:
        regions = client.items("regions")
        await regions.add_many(["eu", "us"])
        assert await declare(fake, DeclaredItem(set="regions", name="eu"), *many) == (1_000, 0)
        eu = DeclaredItem(set="regions", name="eu", weight=3, data='{"a": 1}')
        assert await declare(fake, eu) == (1, 999)
        revision = fake.store.revision
        assert await declare(fake, eu) == (0, 0)
        for change in (regions.remove("eu"), regions.add_many(["asia", "eu"])):
            with pytest.raises(parti.NotExecuted, match="regions/eu is declared"):
                await change
        assert fake.store.revision == revision
        assert await regions.add("e"), "the beginning of a declared name is another name"
        assert await regions.get("eu") == ("eu", 3, {"a": 1})
        assert await declare(fake) == (0, 1)
        assert [item.name for item in await regions.list()] == ["e", "us"]
        assert await regions.add("eu")


@pytest.mark.parametrize(
    ("items", "words"),
    [
        ([DeclaredItem(set="a/b", name="x")], "not a valid item set name"),
        ([DeclaredItem(set="a", name="x", data="{")], "item 'x' of 'a'"),
        ([DeclaredItem(set="a", name="x", data="[" * 201 + "]" * 201)], "limit is 200 levels"),
        ([DeclaredItem(set="a", name="x")] * 2, "twice"),
        ([DeclaredItem()] * 1_000, "the limit is 1000"),
    ],
)
async def test_a_wrong_list_changes_nothing(items: list[DeclaredItem], words: str) -> None:
    fake = FakeSidecar()
    with pytest.raises(PartiError, match=words):
        await declare(fake, DeclaredItem(set="a", name="good"), *items)
    assert fake.store.revision == 0


async def test_a_list_that_is_refused_half_way_is_not_called_undone() -> None:
    class FullSoon(KvCalls):
        async def write(self, *arguments: object) -> object:
            if fake.store.revision:
                refuse(Reason.OVERLOADED, "full")
            return await super().write(*arguments)

    request = DeclareItemsRequest(items=[DeclaredItem(set="a", name=str(n)) for n in range(100)])
    async with FakeSidecar() as fake:
        with pytest.raises(PartiError, match="full; 64 of 100 changes") as raised:
            await declare_items(FullSoon(fake.store), request, 0)
        with pytest.raises(PartiError, match=r"full$") as at_once:
            await declare_items(FullSoon(fake.store), request, 0)
    assert raised.value.failure.executed is Executed.UNKNOWN
    assert at_once.value.failure.executed is Executed.NO
