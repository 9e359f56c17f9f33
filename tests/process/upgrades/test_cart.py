"""The tutorial's cart of the last release rolls to today's code under load, and no call fails."""

from __future__ import annotations

import asyncio
import itertools
from contextlib import AsyncExitStack

import pytest

import parti
from examples.cart.cart import Cart
from parti_cli.dev.cluster import DevCluster
from tests.process.ports import claimed_base_port
from tests.process.upgrades.roll_steps import WAIT_S, replace
from tests.released.programs import LAST_RELEASE, TODAY, released, released_tree
from tests.support.postgres import running_postgres

pytestmark = [pytest.mark.process, pytest.mark.external, pytest.mark.timeout(400)]

CARTS = 24


class Shoppers:
    """One caller for each cart; each checks that every call added exactly one item."""

    def __init__(self, clients):
        self.clients, self.totals, self.stopping = clients, [0] * CARTS, False

    async def shop(self, cart):
        for client in itertools.cycle(self.clients):
            if self.stopping:
                return
            total = await client.entity(Cart, str(cart), timeout=WAIT_S).add("apple")
            self.totals[cart] += 1
            assert total == self.totals[cart], f"cart {cart}"
            await asyncio.sleep(0.05)

    async def wait_for_progress(self):
        before = list(self.totals)
        while any(now < then + 3 for now, then in zip(self.totals, before, strict=True)):  # noqa: ASYNC110
            await asyncio.sleep(0.05)


@pytest.fixture(params=["sqlite", "postgres"])
def url(request, tmp_path):
    if request.param == "sqlite":
        yield f"sqlite:///{tmp_path}/carts.db"
        return
    with running_postgres() as server:
        yield server.url


@pytest.fixture
def cart_command(url, tmp_path):
    """Return a function that gives the command for the unchanged cart under a version's SDK."""
    script = tmp_path / "cart.py"
    with released_tree(LAST_RELEASE) as tree:
        script.write_bytes((tree / "examples/cart/cart.py").read_bytes())
    return lambda programs: ["/usr/bin/env", f"STORE={url}", programs.python, "-I", str(script)]


async def test_the_released_cart_rolls_to_today_without_a_failed_call(cart_command, tmp_path):
    old = released(LAST_RELEASE)
    async with AsyncExitStack() as stack:
        port = stack.enter_context(claimed_base_port())
        cluster = stack.enter_context(DevCluster(tmp_path / "dev", sidecar_command=old.sidecar))
        cluster.up(3, partitions=8, worker=cart_command(old), base_port=port, timeout_s=WAIT_S)
        clients = [parti.Client(member.addresses.app) for member in cluster.members()]
        shoppers = Shoppers([await stack.enter_async_context(client) for client in clients])
        async with asyncio.TaskGroup() as load:
            for cart in range(CARTS):
                load.create_task(shoppers.shop(cart))
            await shoppers.wait_for_progress()
            # The second step starts a released worker on the database of today's code.
            for name, programs in (("m3", TODAY), ("m2", old), ("m2", TODAY), ("m1", TODAY)):
                await asyncio.to_thread(replace, cluster, name, programs, cart_command(programs))
                await shoppers.wait_for_progress()
            shoppers.stopping = True
        totals = [await clients[0].entity(Cart, str(cart)).total() for cart in range(CARTS)]
        assert totals == shoppers.totals
