"""The three pages on entities, followed as a reader would."""

import re
import sys
from contextlib import nullcontext
from pathlib import Path
from types import ModuleType, SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from parti.entities.testing import Sandbox
from parti_cli.dev.cluster import DevCluster
from tests.kube.scenarios.console import commands, difference
from tests.manual.page_modules import module
from tests.manual.pages import DOCS, blocks, written
from tests.manual.terminal import follow, type_in


def from_guide(monkeypatch: pytest.MonkeyPatch, name: str) -> ModuleType:
    (code,) = (
        x
        for x in blocks(DOCS / "build/entities/index.md", "python")
        if x.startswith(f"# {name}.py")
    )
    return module(monkeypatch, name, code)


@pytest.mark.process
@pytest.mark.timeout(300)
def test_the_shop_and_its_repair_print_what_is_shown(tmp_path: Path) -> None:
    with DevCluster(tmp_path / ".parti" / "dev"):  # stops the cluster if a step fails
        follow(DOCS / "build/entities/index.md", tmp_path)
        for pasted in commands(written(DOCS / "on-call/repairs.md")):
            assert not difference(pasted, type_in(tmp_path, pasted.command))


@pytest.mark.slow
def test_the_test_of_the_guide_passes_with_the_option_shown(tmp_path: Path) -> None:
    page = DOCS / "build/entities/index.md"
    for code in blocks(page, "python"):
        (tmp_path / code.split()[1]).write_text(code)
    (option,) = re.findall(r"pytest the option `(.*?)`", written(page))
    assert "1 passed" in type_in(tmp_path, f"pytest {option} test_shop.py")


async def test_an_order_repeats_only_its_failed_step_under_one_key(monkeypatch) -> None:
    bank = SimpleNamespace(charge=AsyncMock(side_effect=[KeyError, "paid"]))
    warehouse = SimpleNamespace(send=AsyncMock(side_effect=[ConnectionError, "parcel"]))
    clients = SimpleNamespace(Bank=lambda: nullcontext(bank), Declined=KeyError)
    clients.Warehouse = lambda: nullcontext(warehouse)
    monkeypatch.setitem(sys.modules, "clients", clients)
    orders = from_guide(monkeypatch, "orders")
    order = orders.Order
    async with Sandbox(order, lifespan=orders.connected) as sandbox:
        await sandbox.entity(order, "7").place(900, "declined")
        await sandbox.entity(order, "7").place(500, "home")
        await sandbox.advance()
        await sandbox.advance(1)
    (_, charge), (first, second) = bank.charge.await_args_list, warehouse.send.await_args_list
    assert first == second
    assert charge.kwargs != first.kwargs


@pytest.mark.slow
async def test_the_room_returns_its_latest_posts_and_pages(monkeypatch) -> None:
    chat = from_guide(monkeypatch, "chat")
    async with Sandbox(chat.Room) as sandbox:
        room = sandbox.entity(chat.Room, "lobby")
        assert [await room.say("ann", str(number)) for number in range(21)] == [*range(21)]
        assert await room.latest() == await room.page(1)
        assert await room.page(20) == [chat.Post("ann", "20")]


@pytest.mark.slow
async def test_the_wallet_counts_each_payment_and_refund_once(monkeypatch) -> None:
    payments = from_guide(monkeypatch, "payments")
    async with Sandbox(payments.Wallet) as sandbox:
        wallet = sandbox.entity(payments.Wallet, "ann")
        assert [await wallet.pay(name, 5) for name in "aab"] == [5, 5, 10]
        assert [await wallet.refund(name) for name in "bbc"] == [5, 5, 5]
        assert await wallet.history("a") == {"b": payments.Payment(5, is_refunded=True)}


@pytest.mark.process
def test_an_attribute_is_renamed_as_shown(tmp_path: Path) -> None:
    follow(DOCS / "build/entities/versions.md", tmp_path)
    careless = (tmp_path / "shop_v1.py").read_text().replace("rebate", "discount")
    (tmp_path / "shop.py").write_text(careless)
    assert "Order.rebate is gone" in type_in(tmp_path, "python test_shapes.py", exit_code=1)
