"""The guide together.md: its commands, its test, and its recipes with each step held back."""

import asyncio
import json
import re
import shlex
from datetime import UTC, datetime, timedelta

import pytest

from parti.entities.testing import Sandbox
from parti_cli.dev.cluster import DevCluster
from tests.manual.page_modules import module
from tests.manual.pages import DOCS, blocks, written
from tests.manual.terminal import follow, type_in
from tests.parti.entities.table_helpers import command
from tests.parti.entities.tapped import select
from tests.support.postgres import running_postgres

PAGE = DOCS / "build/entities/together.md"
FILES = {code.split()[1]: code for code in blocks(PAGE, "python")}
HOUR_S = 3_600


def recipe(monkeypatch, name, *steps):
    """Load a recipe. Each of `steps` fails while its name is in the module's set `stalled`."""
    code = FILES[f"{name}.py"]
    for step in steps:
        guard = rf"\g<0>        if {step!r} in stalled: raise ConnectionError\n"
        code, count = re.subn(rf"    async def {step}\(.*\n", guard, code)
        assert count == 1, step
    loaded = module(monkeypatch, name, code)
    loaded.stalled = set(steps)
    return loaded


def save_files(folder):
    for name, code in FILES.items():
        (folder / name).write_text(code)


@pytest.mark.process
@pytest.mark.timeout(300)
def test_the_commands_print_what_is_shown(tmp_path):
    with DevCluster(tmp_path / ".parti" / "dev"):  # stops the cluster if a step fails
        follow(PAGE, tmp_path)


@pytest.mark.slow
def test_the_test_of_the_guide_passes_and_notices_a_missing_refund(tmp_path):
    save_files(tmp_path)
    (option,) = re.findall(r"pytest the option `(.*?)`", written(PAGE))
    line = f"pytest {option} test_checkout.py"
    assert "2 passed" in type_in(tmp_path, line)
    careless = FILES["checkout.py"].replace('if self.status == "confirming":', "if False:")
    (tmp_path / "checkout.py").write_text(careless)
    assert "1 failed, 1 passed" in type_in(tmp_path, f"{line} >&2", exit_code=1)


@pytest.mark.slow
@pytest.mark.parametrize("step", ["receive", "refund"])
async def test_a_transfer_that_waits_through_a_restart_arrives_or_returns(monkeypatch, step):
    bank = recipe(monkeypatch, "bank", step)
    async with Sandbox(bank.Account) as sandbox:
        alice, bob, nobody = (sandbox.entity(bank.Account, x) for x in ("alice", "bob", "nobody"))
        await alice.open(100)
        await bob.open(0)
        await alice.transfer("bob", 30)
        await alice.transfer("nobody", 50)
        for cents in (-1, 101):
            with pytest.raises(bank.Rejected):
                await alice.transfer("bob", cents)
        await sandbox.advance()
        assert await alice.balance() == 20
        await sandbox.restart()
        bank.stalled.clear()
        await sandbox.run_for(HOUR_S)
        assert [await x.balance() for x in (alice, bob, nobody)] == [70, 30, 0]


@pytest.mark.slow
async def test_a_tell_that_raises_is_kept_with_its_money(monkeypatch):
    code = FILES["bank.py"].replace("self.tell(Account.refund, sender, cents)", "raise Rejected")
    account = module(monkeypatch, "bank", code).Account
    async with Sandbox(account) as sandbox:
        await sandbox.entity(account, "alice").open(100)
        await sandbox.entity(account, "alice").transfer("nobody", 50)
        with pytest.raises(RuntimeError, match=r"Account\.receive of 'nobody' \(Rejected"):
            await sandbox.run_for(HOUR_S)
        await sandbox.entity(account, "nobody").open(0)
        await sandbox.run_for(HOUR_S)
        assert await sandbox.entity(account, "nobody").balance() == 50


STEPS = ("hold", "held", "sold_out", "charge", "charged", "declined", "confirm", "confirmed")
STEPS += ("expire", "expired", "release", "deposit")


@pytest.mark.slow
@pytest.mark.parametrize("first", STEPS)
async def test_orders_add_up_whichever_two_steps_are_late(monkeypatch, first):
    """Each pair of steps is held back beyond the holds' end, and released in either order."""
    shop = recipe(monkeypatch, "checkout", *STEPS)
    seen = set()
    async with Sandbox(shop.Order, shop.Article, shop.Wallet) as sandbox:
        for rounds, second in enumerate(STEPS):
            shop.stalled.clear()
            rich, article = sandbox.entity(shop.Wallet, f"rich {second}"), f"lamp {second}"
            till = sandbox.entity(shop.Wallet, "shop")
            await rich.deposit(100)
            before = await till.balance()
            shop.stalled.update((first, second))
            wishes = [(f"rich {second}", 1), ("poor", 1), ("poor", 3)]
            orders = [sandbox.entity(shop.Order, f"{rounds} {x}") for x in range(len(wishes))]
            for late in (None, None, first, second, None):
                shop.stalled.discard(late)
                for order, (buyer, count) in zip(orders, wishes, strict=True):
                    await order.place(buyer, article, count)  # all but the first are retries
                await sandbox.advance()
                await asyncio.gather(*(x.pay() for x in orders), return_exceptions=True)
                await sandbox.advance()
                await sandbox.advance(HOUR_S)
            await sandbox.run_for(HOUR_S)
            ends = [await order.current() for order in orders]
            assert set(ends) <= set(shop.FINAL), second
            sold = ends.count("done")
            assert await sandbox.entity(shop.Article, article).available() == 2 - sold, second
            assert await rich.balance() == 100 - 30 * sold, second
            assert await till.balance() == before + 30 * sold, second
            assert await sandbox.entity(shop.Wallet, "poor").balance() == 0, second
            seen.update(ends)
    assert "sold out" in seen
    assert seen & {"done", "expired"}


@pytest.mark.slow
async def test_each_unpaid_hold_expires(monkeypatch):
    shop = recipe(monkeypatch, "checkout")
    async with Sandbox(shop.Order, shop.Article, shop.Wallet) as sandbox:
        for key in "ab":
            await sandbox.entity(shop.Order, key).place("alice", "lamp", 1)
        for seconds, stock in ((599, 0), (1, 2)):
            await sandbox.run_for(seconds)
            assert await sandbox.entity(shop.Article, "lamp").available() == stock


@pytest.mark.slow
async def test_an_issue_waits_for_every_reader_even_after_its_deadline(monkeypatch):
    news = recipe(monkeypatch, "newsletter", "deliver")
    readers = [f"reader {number:02}" for number in range(20)]
    async with Sandbox(news.Issue, news.Reader) as sandbox:
        issue, empty = sandbox.entity(news.Issue, "may"), sandbox.entity(news.Issue, "june")
        await empty.send([])
        for _ in range(2):
            await issue.send(readers * 2)
        await sandbox.advance(HOUR_S)
        assert await issue.progress() == ("overdue", readers)
        news.stalled.clear()
        await sandbox.run_for(HOUR_S)
        assert await issue.progress() == await empty.progress() == ("sent", [])
        assert await issue.unread(readers) == len(readers)


@pytest.mark.process
@pytest.mark.external
async def test_the_query_and_the_commands_find_a_stuck_order(monkeypatch, tmp_path):
    shop = recipe(monkeypatch, "checkout", "confirm")
    create, *listings = "".join(blocks(PAGE, "sh")).splitlines()
    (query,) = blocks(PAGE, "sql")
    earlier = datetime.now(UTC) - timedelta(hours=2)
    with running_postgres() as server:
        kinds = (shop.Order, shop.Article, shop.Wallet)
        async with Sandbox(*kinds, store=server.url, now=earlier) as sandbox:
            await sandbox.entity(shop.Wallet, "alice").deposit(100)
            for key, count in (("stuck", 1), ("ended", 3)):
                await sandbox.entity(shop.Order, key).place("alice", "lamp", count)
            await sandbox.advance()
            await sandbox.entity(shop.Order, "stuck").pay()
            await sandbox.advance()
            await command(*shlex.split(create.replace("STORE", server.url))[3:])
            assert await select(server.url, query) == [("stuck", "confirming")]
            options = f"-o json --addr {sandbox.sidecar.address}"
            at_article, at_order = [
                await asyncio.to_thread(type_in, tmp_path, f"{x} {options}") for x in listings
            ]
    found = json.loads(at_article)
    assert (found["method"], found["args"], at_order) == ("confirm", ["stuck"], "")
