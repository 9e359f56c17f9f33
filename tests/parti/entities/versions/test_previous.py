"""`previous` and `parti.converts`: calls across versions, copied packages, and mistakes."""

from __future__ import annotations

import asyncio
import importlib
import shutil
import sys

import pytest

import parti
from parti.entities._model.kinds import kind_for
from parti.entities.testing import Sandbox, check_shapes
from tests.parti.entities.versions.two_sources import both
from tests.support.waiting import until

OLD, NEW = both("""
class Order(BaseModel):
    price: <int~str> = <0~"">
    note: str = ""
class Gift(Order):
    pass
class Account:
    orders: list[Order] = []
    history: parti.Log[Order]
    total: int = 0
    <~owner: str = "">
    async def pay(self, amount: int = <1~5>) -> int:
        self.total += amount
        return self.total
    async def patch(self, order: Order) -> list[str]:
        return sorted(order.model_fields_set)
""")
FUNCTIONS = """
@parti.converts(Account)
def order(old: v1.Order | v1.Gift, new: Order | Gift):
    new.price = str(old.price)
@parti.converts(Account)
def account(old: v1.Account, new: Account):
    new.owner, new.total = old.key, old.total * 100
@parti.converts(Account, "pay")
def pay(amount):
    return (amount * 100,)
"""


@pytest.mark.slow
async def test_a_newer_call_waits_for_the_update_and_an_older_one_is_converted(release):
    old, new = release(OLD), release(NEW, FUNCTIONS, previous=OLD)
    async with Sandbox(old) as box:
        assert await box.entity(old, "ann").pay(2) == 2
        assert await box.entity(new, "ann").show("total") == "2", "its arguments are unchanged"
        paying = asyncio.ensure_future(box.entity(new, "ann").pay(50))
        await until(lambda: box.worker.entity_counts.busy)
        await box.restart(new)
        assert await paying == 250
        assert await box.entity(old, "ann").pay() == 350, "with the caller's default"
        assert await box.entity(new, "ann").show("owner") == "'ann'"
        assert await box.entity(old, "ann").patch({"price": 1}) == ["price"]


@pytest.mark.slow
async def test_a_retry_whose_arguments_are_converted_gets_its_first_answer(release):
    def pay(kind, call_id, amount):
        return box.entity(kind, "ann", call_id=call_id).pay(amount)

    old, new = release(OLD), release(NEW, FUNCTIONS, previous=OLD)
    async with Sandbox(old) as box:
        assert await pay(old, "before", 2) == 2
        await box.restart(new)
        assert await pay(old, "before", 2) == await pay(new, "before", 200) == 2
        assert await pay(old, "after", 1) == await pay(new, "after", 100) == 300
        with pytest.raises(parti.NotExecuted, match="other arguments"):
            await pay(new, "after", 1)


@pytest.mark.slow
async def test_a_subclass_that_serves_the_same_kind_keeps_its_conversions(release):
    async with Sandbox(old := release(OLD)) as box:
        await box.entity(old, "ann").pay(2)
        new = release(NEW, FUNCTIONS, previous=OLD)
        await box.restart(type("Traced", (new,), {}, name="Account"))
        assert await box.entity(new, "ann").pay(1) == 201


@pytest.mark.parametrize(
    ("right", "wrong", "error"),
    [
        (" | v1.Gift, new: Order | Gift", ", new: Order", "Gift has no function"),
        ("new: Order | Gift", "new: Order", "Gift, which would become a Order"),
        ("old: v1.Order |", "old: Order |", "shop.Order, which is no class of the previous"),
        ("old: v1.Account", "old", "account needs the annotations"),
        ("v1.Account, new: Account", "v1.Order, new: Order", "as order does"),
        ('"pay"', '"pai"', "'pai'"),
        ("def pay", "async def pay", "cannot be async"),
        ("\n", "\nAccount.version = 1\n", "must be below version 1"),
        ("\n", "\nAccount.upgrade = lambda raw, version: raw\n", "`upgrade` never runs"),
        ("\n", "\nAccount.__annotations__['orders'] = parti.Log[Order]\n", "not get its items"),
    ],
)
def test_a_function_that_cannot_be_right_stops_the_start(release, right, wrong, error):
    with pytest.raises(TypeError, match=error):
        kind_for(release(NEW, FUNCTIONS.replace(right, wrong, 1), previous=OLD))


def test_a_function_that_would_be_ignored_is_refused(release):
    with pytest.raises(TypeError, match="has `previous`"):
        parti.converts(release(OLD))
    kind_for(new := release(NEW, FUNCTIONS, previous=OLD))
    with pytest.raises(TypeError, match="too late"):
        parti.converts(new, "history")(repr)


@pytest.mark.slow_cases
@pytest.mark.filterwarnings("ignore:Pydantic serializer warnings")
@pytest.mark.parametrize(
    ("right", "wrong", "error"),
    [
        ("new.price =", "new.prize =", "Order.prize, which is no field"),
        ("new.price =", "_ =", "Order.price has changed"),
        ("new.price =", "return", "takes `new` and returns"),
        ("str(old.price)", "[1]", "not as annotated"),
        ("str(old.price)", "1 / 0", r"order, line \d+: ZeroDivisionError"),
        ("str(old.price)", "parti.converted(old.price, str)", "becomes a int"),
        ('note: str = ""', "", "`note` in .*shop_v1 does not declare"),
    ],
)
async def test_a_wrong_conversion_fails_everywhere_and_loses_nothing(release, right, wrong, error):
    async with Sandbox(old := release(OLD)) as box:
        for name in ("orders", "history"):
            await box.entity(old, name).run(f"self.{name}.append(Order(price=3, note='a'))")
        faulty = release(NEW, FUNCTIONS.replace(right, wrong), previous=OLD.replace(right, wrong))
        await box.restart(faulty)
        for name in ("orders", "history"):
            with pytest.raises(parti.HandlerFailed, match=error):
                await box.entity(faulty, name).show(name)
        with pytest.raises(parti.NotExecuted, match=error):
            await box.entity(old, "a").patch({"price": 3, "note": "a"})
        await box.restart(new := release(NEW, FUNCTIONS, previous=OLD))
        for name in ("orders", "history"):
            assert await box.entity(new, name).show(name) == "[Order(price='3', note='a')]"


@pytest.mark.slow
async def test_the_oldest_class_keeps_its_upgrade_and_no_version_is_skipped(release):
    upgrade = "    version = 2\n    upgrade = classmethod(lambda _, raw, __: {'total': raw['sum']})"
    async with Sandbox(first := release("class Account:\n    sum: int = 7")) as box:
        await box.entity(first, "a").run("")
        new = release(NEW, FUNCTIONS + "Account.version = 3", previous=OLD + upgrade)
        await box.restart(new)
        assert await box.entity(new, "a").pay(1) == 701
        await box.restart(release(NEW, FUNCTIONS + "Account.version = 4", previous=OLD))
        with pytest.raises(parti.HandlerFailed, match="version 3, and `previous` is version 1"):
            await box.entity(new, "a").show("total")


PART = """
from dataclasses import dataclass
from shop_library import Base
@dataclass
class Address(Base):
    <zip~code>: str = ""
"""
ENTITIES = """
import parti
from shop_library import Base
from . import billing, shipping
<~from COPY import billing as old_billing, entities as v1, shipping as old_shipping>
class Account(parti.Entity<~, previous=v1.Account>):
    <~version = 2>
    places: list[Base] = []
    async def read(self) -> list[str]:
        self.places = self.places or [shipping.Address("1"), billing.Address("2")]
        return [f"{type(x).__module__} {x}" for x in self.places]
<~@parti.converts(Account)
def address(
    old: old_billing.Address | old_shipping.Address, new: billing.Address | shipping.Address
):
    new.code = old.zip * 2>
"""


@pytest.mark.slow_cases
@pytest.mark.parametrize("copy", ["shop_v1", "shop.v1", "shop_old"])
async def test_a_copied_package_with_classes_of_one_name_is_converted(tmp_path, monkeypatch, copy):
    def deploy(number):
        for name, text in {"billing": PART, "shipping": PART, "entities": ENTITIES}.items():
            (tmp_path / "shop" / f"{name}.py").write_text(both(text)[number].replace("COPY", copy))
        for name in [name for name in sys.modules if name.startswith("shop")]:
            del sys.modules[name]
        importlib.invalidate_caches()
        account = importlib.import_module("shop.entities").Account
        check_shapes(tmp_path / "shapes.json", account, record=True)
        return account

    (tmp_path / "shop").mkdir()
    (tmp_path / "shop_library.py").write_text(
        "import dataclasses as d\n@d.dataclass\nclass Base: ..."
    )
    monkeypatch.syspath_prepend(tmp_path)
    async with Sandbox(old := deploy(0)) as box:
        await box.entity(old, "a").read()
        shutil.copytree(tmp_path / "shop", tmp_path / copy.replace(".", "/"))
        await box.restart(new := deploy(1))
        expected = ["shop.shipping Address(code='11')", "shop.billing Address(code='22')"]
        assert await box.entity(new, "a").read() == expected
