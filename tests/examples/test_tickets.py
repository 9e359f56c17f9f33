"""The tickets example: its README.md, and a sale on PostgreSQL while members come and go."""

import asyncio
import contextlib
import random
import sys
from collections import Counter
from dataclasses import dataclass, field

import pytest

import parti
from examples.tickets import tickets
from examples.tickets.tickets import BOX_OFFICE, FINAL, Account, Order, RejectedError, Show
from parti.entities.testing import Sandbox
from parti_cli.dev.cluster import DevCluster
from tests.manual.pages import ROOT
from tests.manual.terminal import follow
from tests.parti.entities.tapped import select
from tests.support.clusters import wait_settled
from tests.support.postgres import running_postgres
from tests.support.seeds import chosen_seeds
from tests.support.waiting import eventually

ORDERS_MIN, ORDERS_PER_SHOW, CALLERS = 2_000, 40, 48
SEATS, PRICE = 20, 25
HOLDS_S = (600, 600, 0.05, 0.2, 1)  # the short ones expire in the middle of orders
FUNDS = {f"fan {number}": 100_000 if number % 4 else 60 for number in range(80)}
WAIT_S = 120


@dataclass
class Wish:
    buyer: str
    show: str
    seats: list[int]
    seen: str = ""  # the last status that the buyer saw


@dataclass
class Sale:
    """Buyers who want twice the seats that each show has, and the record of their orders."""

    client: parti.Client
    order_kind: type[Order]
    chance: random.Random
    wishes: dict[str, Wish] = field(default_factory=dict)
    is_over: bool = False

    def entity(self, kind, key):
        return self.client.entity(kind, key, timeout=WAIT_S)

    async def keep_buying(self):
        while not self.is_over:
            number = len(self.wishes) // ORDERS_PER_SHOW
            seats = self.chance.sample(range(1, SEATS + 1), self.chance.choice((1, 1, 2)))
            key = f"order {len(self.wishes)}"
            wish = self.wishes[key] = Wish(self.chance.choice([*FUNDS]), f"show {number}", seats)
            hold_s = HOLDS_S[number % len(HOLDS_S)]
            await self.entity(Show, wish.show).announce(SEATS, PRICE, hold_s)
            order = self.entity(self.order_kind, key)
            for _ in range(self.chance.choice((1, 1, 1, 2))):  # some buyers click twice
                await order.place(wish.buyer, wish.show, seats)
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(5):  # others leave before their order has ended
                    async for wish.seen in order.follow():
                        pass

    async def more_orders(self, count):
        goal = len(self.wishes) + count
        await eventually(lambda: len(self.wishes) >= goal, f"{goal} orders", WAIT_S)

    async def read(self, kind, method, keys):
        found = {}
        for start in range(0, len(keys), 100):
            some = keys[start : start + 100]
            calls = (getattr(self.entity(kind, key), method)() for key in some)
            found.update(zip(some, await asyncio.gather(*calls), strict=True))
        return found

    async def audit(self):
        """Return the orders' outcomes, and each invariant that is broken with its cases."""
        ends = await self.read(self.order_kind, "current", [*self.wishes])
        shows = await self.read(Show, "seating", sorted({x.show for x in self.wishes.values()}))
        balances = await self.read(Account, "balance", [*FUNDS, BOX_OFFICE])
        bought, due = [], Counter(FUNDS)
        for key, wish in self.wishes.items():
            if ends[key] == "done":
                bought += [(wish.show, seat, key) for seat in wish.seats]
                due[wish.buyer] -= PRICE * len(wish.seats)
                due[BOX_OFFICE] += PRICE * len(wish.seats)
        sold = {(name, *entry) for name, show in shows.items() for entry in show.sold.items()}
        found = {
            "open orders": [(key, end) for key, end in ends.items() if end not in FINAL],
            "results that changed": [
                key for key, x in self.wishes.items() if x.seen in FINAL and x.seen != ends[key]
            ],
            "seats sold twice": [x for x, n in Counter(x[:2] for x in bought).items() if n > 1],
            "seats on which show and order differ": sold ^ {*bought},
            "seats still held": [name for name, show in shows.items() if show.held],
            "money created": sum(balances.values()) - sum(FUNDS.values()),
            "wrong balances": {key: x for key, x in balances.items() if x != due[key] or x < 0},
        }
        return Counter(ends.values()), {name: cases for name, cases in found.items() if cases}


async def disturb(cluster, sale):
    """Change the cluster while orders run. The buyers' own member stays."""
    for change, *names in ((cluster.add,), (cluster.remove, "m2"), (cluster.kill, "m3")):
        await asyncio.to_thread(wait_settled, cluster)
        await sale.more_orders(200)
        await asyncio.to_thread(change, *names)
    await sale.more_orders(200)
    await asyncio.to_thread(cluster.restart, "m3")
    await sale.more_orders(max(200, ORDERS_MIN - len(sale.wishes)))
    sale.is_over = True


async def sell(program, seed, folder, monkeypatch):
    """Run a sale with this module as the worker, and audit it when no tell is left."""
    monkeypatch.chdir(ROOT)
    with running_postgres() as postgres, DevCluster(folder) as cluster:
        monkeypatch.setenv("STORE", postgres.url)
        worker = [sys.executable, "-m", program.__name__]
        await asyncio.to_thread(cluster.up, 3, partitions=12, worker=worker)
        async with parti.Client(cluster.addresses("m1").app) as client:
            sale = Sale(client, program.Order, random.Random(seed))
            await asyncio.gather(*(sale.entity(Account, x).deposit(FUNDS[x]) for x in FUNDS))
            async with asyncio.TaskGroup() as tasks:
                tasks.create_task(disturb(cluster, sale))
                for _ in range(CALLERS):
                    tasks.create_task(sale.keep_buying())

            async def is_quiet():
                return not await select(postgres.url, "SELECT 1 FROM parti_due LIMIT 1")

            await eventually(is_quiet, "the last tell", WAIT_S)
            ends, broken = await sale.audit()
    print(f"{ends.total()} orders: {dict(ends)}; broken: {broken}")  # noqa: T201
    return ends, broken


@pytest.mark.process
@pytest.mark.external
@pytest.mark.seeded
@pytest.mark.timeout(600)
@pytest.mark.parametrize("seed", chosen_seeds(1, new=1))
async def test_seats_and_money_add_up_while_members_come_and_go(seed, tmp_path, monkeypatch):
    ends, broken = await sell(tickets, seed, tmp_path, monkeypatch)
    assert broken == {}
    assert ends.total() >= ORDERS_MIN
    assert set(ends) == set(FINAL)


@pytest.mark.process
@pytest.mark.timeout(300)
def test_the_commands_print_what_is_shown(tmp_path):
    (tmp_path / "examples").symlink_to(ROOT / "examples")
    with DevCluster(tmp_path / ".parti" / "dev"):  # stops the cluster if a step fails
        follow(ROOT / "examples/tickets/README.md", tmp_path)


@pytest.mark.slow
async def test_bad_input_is_rejected_before_an_order_begins():
    async with Sandbox(Show, Account, Order) as sandbox:
        for key, buyer, seats in (
            ("a", "", [1]),
            ("a", "nul\0", [1]),
            ("a" * 600, "ann", [1]),
            ("a", "ann", []),
            ("a", "ann", [1, 1]),
        ):
            with pytest.raises(RejectedError):
                await sandbox.entity(Order, key).place(buyer, "premiere", seats)
        with pytest.raises(RejectedError):
            await sandbox.entity(Show, "premiere").announce(10, -1)
        await sandbox.entity(Order, "a").place("ann", "premiere", [1])
        await sandbox.run_for(0)
        assert await sandbox.entity(Order, "a").current() == "unavailable"
