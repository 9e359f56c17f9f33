"""A saved value keeps its class and stays loadable, also in programs without shapes."""

from __future__ import annotations

import asyncio
import sys

import pytest

import parti
from parti.entities.testing import Sandbox, check_shapes
from tests.parti.entities.versions.two_sources import both
from tests.support.waiting import until

CHECK = "if self.until < self.today: raise ValueError('expired')"
COUPONS = {
    "pydantic": f"""
class Coupon(BaseModel):
    today: ClassVar[int] = 1
    until: int
    @pydantic.model_validator(mode="after")
    def check(self):
        {CHECK}
        return self
""",
    "dataclass": f"""
@dataclass
class Coupon:
    today: ClassVar[int] = 1
    until: int
    def __post_init__(self):
        {CHECK}
""",
}
ACCOUNT = """
class Nothing(BaseModel):
    pass
class Order(BaseModel):
    coupon: Coupon
    count: int = Field(1, gt=0)
class Account:
    items: list[HINT] = []
    history: parti.Log[HINT]
    async def add(self, item: HINT) -> None:
        self.items.append(item)
"""


def with_coupons(hint, library="pydantic"):
    return COUPONS[library] + ACCOUNT.replace("HINT", hint)


@pytest.mark.slow
@pytest.mark.parametrize("count", [1, 800])
@pytest.mark.parametrize("hint", ["Coupon", "Coupon | Nothing"])
@pytest.mark.parametrize("library", COUPONS)
async def test_a_value_that_has_expired_is_read_as_it_was_saved(release, library, hint, count):
    async with Sandbox(kind := release(with_coupons(hint, library))) as box:
        account = box.entity(kind, "a")
        await account.run(f"self.items = [Coupon(until=2) for _ in range({count})]")
        await account.run("self.history.append(self.items[0])")
        await account.run("self.remind(Account.add, self.items[0], after=60)")
        sys.modules["shop"].Coupon.today = 5
        await box.advance(61)
        for _ in range(2):
            assert (await account.show("items")).count("Coupon(until=2)") == count + 1
            assert await account.show("history") == "[Coupon(until=2)]"
            await box.restart()
        with pytest.raises(parti.NotExecuted, match="expired"):
            await account.add({"until": 2})


async def test_what_a_turn_changes_beside_an_expired_value_is_validated(release):
    async with Sandbox(kind := release(with_coupons("Order"))) as box:
        account = box.entity(kind, "a")
        await account.add({"coupon": {"until": 2}})
        sys.modules["shop"].Coupon.today = 5
        await account.run("self.items[0].count = 2")
        for change in ("count = 0", "coupon.until = 3"):
            with pytest.raises(parti.HandlerFailed, match="not as annotated"):
                await account.run(f"self.items[0].{change}")
        assert await account.show("items") == "[Order(coupon=Coupon(until=2), count=2)]"


@pytest.mark.slow
async def test_members_that_only_a_validator_tells_apart_need_tags(release, tmp_path):
    source = with_coupons("Coupon | Voucher").replace("Nothing", "Voucher")
    source = source.replace("until: int", "until: int; <~kind: Literal[1] = 1>")
    before, after = both(source.replace("pass", "until: int; <~kind: Literal[2] = 2>"))
    with pytest.raises(TypeError, match="Coupon and Voucher have the same field names"):
        check_shapes(tmp_path / "shapes.json", old := release(before), record=True)
    async with Sandbox(old) as box:
        await box.entity(old, "a").run("self.items = [Coupon(until=2), Voucher(until=2)]")
        new = release(after, previous=before.replace(CHECK, "pass"))
        check_shapes(tmp_path / "shapes.json", new, record=True)
        sys.modules["shop"].Coupon.today = sys.modules["shop_v1"].Coupon.today = 5
        await box.restart(new)
        found = await box.entity(new, "a").show("items")
        assert found == "[Coupon(until=2, kind=1), Voucher(until=2, kind=2)]"


@pytest.mark.slow_cases
@pytest.mark.parametrize("value", ["Refund(cents=3, reason='late')", "Fee(cents=3)"])
async def test_older_code_refuses_what_it_could_read_as_another_class(release, value):
    before, after = both("""
        class Charge(BaseModel):
            cents: int
        <~class Fee(Charge): pass>
        class Refund(BaseModel):
            cents: int
            reason: Literal["broken"<~, "late">]
        class Account:
            items: list[Charge | Refund] = []
            async def add(self, item: Charge | Refund) -> None:
                self.items.append(item)
    """)
    async with Sandbox(new := release(after)) as box:
        await box.entity(new, "state").run(f"self.items = [{value}]")
        await box.entity(new, "due").run(f"self.remind(Account.add, {value}, after=60)")
        await box.restart(release(before))
        await box.advance(61)
        with pytest.raises(parti.HandlerFailed, match=r"Account\.items"):
            await box.entity(new, "state").show("items")
        await box.restart(release(after))
        await box.advance(3_600)
        assert await box.entity(new, "due").show("items") == f"[{value}]"


@pytest.mark.slow
async def test_a_field_of_the_same_name_does_not_reorder_the_members_of_a_union(release):
    before, after = both("""
        @dataclass
        class Charge:
            cents: int
            <~note: str = "">
        @dataclass
        class Refund:
            cents: int
        @dataclass
        class Day:
            item: Charge | Refund
        @dataclass
        class Month:
            item: Refund
            day: Day
        class Account:
            month: Month | None = None
    """)
    async with Sandbox(old := release(before)) as box:
        await box.entity(old, "a").run("self.month = Month(Refund(1), Day(Charge(2)))")
        await box.restart(release(after))
        assert "Charge(cents=2" in await box.entity(old, "a").show("month")


UPGRADED = """
class Charge(BaseModel):
    <euros~cents>: int DEFAULT
class Refund(BaseModel):
    <euros~cents>: int DEFAULT
class Account:
    items: list[Charge | Refund] = []
    <~version = 2>
    @classmethod
    def upgrade(cls, raw, version):
        x = raw["items"][0]
        EDIT
        return raw
"""


@pytest.mark.slow_cases
@pytest.mark.parametrize(
    ("default", "edit"),
    [
        ("", "x['cents'] = x.pop('euros') * 100"),
        ("= 0", "x.cents = x.euros * 100"),
        ("", "raw['items'] = [{'cents': x['euros'] * 100}]"),
    ],
)
async def test_upgrade_sees_a_renamed_attribute_and_keeps_the_class(release, default, edit):
    before, after = both(UPGRADED.replace("DEFAULT", default).replace("EDIT", edit))
    async with Sandbox(old := release(before)) as box:
        await (account := box.entity(old, "a")).run("self.items = [Refund(euros=3)]")
        await box.restart(release(after))
        if edit.startswith("raw"):
            with pytest.raises(parti.HandlerFailed, match="may stand for a Refund"):
                await account.show("items")
        else:
            await account.run("assert vars(self.items[0]) == {'cents': 300}")
            assert await account.show("items") == "[Refund(cents=300)]"


@pytest.mark.slow
async def test_a_turn_that_replaces_an_object_with_a_newer_field_waits(release):
    before, after = both("""
        @dataclass
        class Invoice:
            customer: str
            <~paid: bool = False>
        class Account:
            last: Invoice | None = None
    """)
    pay, renew = "self.last = Invoice('ann', True)", "self.last = Invoice(self.last.customer)"
    async with Sandbox(kind := release(after)) as box:
        await box.entity(kind, "k").run(pay)
        await box.restart(release(before))
        renewing = asyncio.ensure_future(box.entity(kind, "k").run(renew))
        await until(lambda: box.worker.entity_counts.busy)
        await box.restart(release(after))
        await renewing
        assert await box.entity(kind, "k").show("last") == "Invoice(customer='ann', paid=False)"
