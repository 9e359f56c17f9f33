"""The manual's cart of the last release rolls to today's code under load, and no call fails.

Its workers and one caller stay on the release's oldest Python while the sidecars are upgraded.
"""

import asyncio
import itertools
from asyncio.subprocess import PIPE
from contextlib import AsyncExitStack, asynccontextmanager

import pytest

import parti
from examples.cart.cart import Cart
from parti_cli.dev.cluster import DevCluster
from tests.kube.app import cart_caller
from tests.process.ports import claimed_base_port
from tests.process.upgrades.roll_steps import WAIT_S, replace, until
from tests.released.programs import LAST_RELEASE, OLDEST_PYTHON, TODAY, released, released_tree
from tests.support.postgres import running_postgres

pytestmark = [pytest.mark.process, pytest.mark.external, pytest.mark.timeout(600)]

CARTS = 16
MEMBERS = ("m3", "m2", "m1")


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


@asynccontextmanager
async def calling(programs, address):
    """Run a caller with a version's SDK. Yield a function that checks its calls up to now."""
    command = programs.with_sdk("tests.kube.app.cart_caller", address)
    process, outcomes = await asyncio.create_subprocess_exec(*command, stdout=PIPE), []

    async def collect():
        async for line in process.stdout:
            outcomes.append(line.decode().strip())  # noqa: PERF401 - `check` reads it meanwhile

    async def check():
        wanted = len(outcomes) + 2 * cart_caller.CARTS
        await until(lambda: len(outcomes) > wanted or collecting.done())
        assert (set(outcomes), collecting.done()) == ({"ok"}, False)

    collecting = asyncio.create_task(collect())
    try:
        yield check
    finally:
        if process.returncode is None:
            process.kill()
        await asyncio.gather(process.wait(), collecting)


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
    old, oldest = released(), released(python=OLDEST_PYTHON)
    steps = (  # the member, its sidecar and its application
        *((name, sidecar, oldest) for sidecar in (TODAY, old, TODAY) for name in MEMBERS),
        ("m3", TODAY, TODAY),
        ("m2", TODAY, oldest),  # a released worker starts on the database of today's code
        ("m2", TODAY, TODAY),
        ("m1", TODAY, TODAY),
    )
    async with AsyncExitStack() as stack:
        port = stack.enter_context(claimed_base_port())
        cluster = stack.enter_context(DevCluster(tmp_path / "dev", sidecar_command=old.sidecar))
        cluster.up(3, partitions=8, worker=cart_command(oldest), base_port=port, timeout_s=WAIT_S)
        clients = [parti.Client(member.addresses.app) for member in cluster.members()]
        shoppers = Shoppers([await stack.enter_async_context(client) for client in clients])
        check = await stack.enter_async_context(calling(oldest, cluster.addresses("m2").app))
        async with asyncio.TaskGroup() as load:
            for cart in range(CARTS):
                load.create_task(shoppers.shop(cart))
            await asyncio.gather(shoppers.wait_for_progress(), check())
            for name, sidecar, application in steps:
                await asyncio.to_thread(replace, cluster, name, sidecar, cart_command(application))
                await asyncio.gather(shoppers.wait_for_progress(), check())
            shoppers.stopping = True
        totals = [await clients[0].entity(Cart, str(cart)).total() for cart in range(CARTS)]
        assert totals == shoppers.totals
