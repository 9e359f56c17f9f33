"""The shops of the last release roll to today's code under load, unchanged, and no call fails.

Those in TypeScript and Go run behind the entity host. A cluster of gateways rolls at the same time;
it is a second cluster, because a member has either a host or a gateway's server.
"""

import asyncio
import itertools
import os
import runpy
import shutil
from contextlib import AsyncExitStack
from pathlib import Path

import pytest

import parti
from parti_cli.dev import entity_host
from parti_cli.dev.cluster import DevCluster
from tests.kube.testbed.commands import run
from tests.process.gateway.harness import PATIENT, gateway_cluster
from tests.process.ports import claimed_base_port
from tests.process.upgrades.roll_steps import WAIT_S, replace
from tests.programs import BUILD_S, Built, program
from tests.released.programs import LAST_RELEASE, TODAY, released, released_tree
from tests.support.sdks import compile_typescript, go_app, node_tool, typescript_app

pytestmark = [pytest.mark.process, pytest.mark.external, pytest.mark.timeout(900)]

KEYS = [str(number) for number in range(12)]
STOCK = 1_000_000


@pytest.fixture(scope="module")
def tree():
    released(LAST_RELEASE)  # skips without the history
    with released_tree(LAST_RELEASE) as folder:
        yield folder


def old_go_shop(tree: Path) -> list[str]:
    def build(home: Path) -> None:
        command = ["go", "build", "-buildvcs=false", "-trimpath", "-o", home / "go-shop"]
        environment = {**os.environ, "CGO_ENABLED": "0"}
        run(command, environment=environment, folder=tree / "examples/shop/go", deadline_s=BUILD_S)

    return [str(Built(LAST_RELEASE[:12], build).get("go-shop"))]


def old_typescript_shop(tree: Path) -> list[str]:
    def build(home: Path) -> None:
        app = shutil.copytree(tree / "examples/shop/typescript", home / "typescript-shop")
        sdk = shutil.copytree(tree / "sdk/typescript", app / "node_modules/parti")
        (sdk / "node_modules").symlink_to(program("typescript-tools"))
        run([node_tool("tsc")], folder=sdk, deadline_s=BUILD_S)
        compile_typescript(app)

    return ["node", str(Built(LAST_RELEASE[:12], build).get("typescript-shop") / "app.mjs")]


def shop_commands(language: str, tree: Path, folder: Path) -> tuple[list[str], list[str]]:
    """Return the commands of the released shop with the released SDK, and with today's."""
    source = tree / "examples/shop" / language
    if language == "go":
        return old_go_shop(tree), go_app(source)
    if language == "typescript":
        return old_typescript_shop(tree), typescript_app(source)
    old, new = (
        ["/usr/bin/env", "-C", str(folder), programs.python, "-I", str(source / "shop.py")]
        for programs in (released(LAST_RELEASE), TODAY)
    )
    return old, new


class Buyers:
    """One caller for each article; each checks that every sale took exactly one piece."""

    def __init__(self, clients, article):
        self.clients, self.article = clients, article
        self.sold, self.stopping = dict.fromkeys(KEYS, 0), False

    async def buy(self, key):
        await self.clients[0].entity(self.article, key, timeout=WAIT_S).restock(STOCK)
        for client in itertools.cycle(self.clients):
            if self.stopping:
                return
            left = await client.entity(self.article, key, timeout=WAIT_S).sell(key)
            self.sold[key] += 1
            assert left == STOCK - self.sold[key], f"article {key}"
            await asyncio.sleep(0.1)

    async def wait_for_progress(self):
        before = dict(self.sold)
        while any(self.sold[key] < before[key] + 3 for key in KEYS):  # noqa: ASYNC110
            await asyncio.sleep(0.05)


class Editors:
    """One client for each document; each checks that every request counted exactly once."""

    def __init__(self, harness):
        self.harness, self.entrances = harness, ["m1", "m2", "m3"]
        self.counts, self.stopping = dict.fromkeys(KEYS, 0), False

    async def edit(self, key):
        while not self.stopping:
            entrance = self.entrances[self.counts[key] % len(self.entrances)]
            answer = await self.harness.ask(entrance, f"/docs/{key}", "POST")
            assert answer.status == 200, (entrance, answer.headers, answer.body)
            self.counts[key] += 1
            assert answer.json()["value"] == self.counts[key], f"document {key}"
            await asyncio.sleep(0.1)

    async def wait_for_progress(self):
        before = dict(self.counts)
        while any(self.counts[key] < before[key] + 3 for key in KEYS):  # noqa: ASYNC110
            await asyncio.sleep(0.05)

    async def roll(self):
        """Upgrade each member while it gets no new connections, as behind a load balancer."""
        for name in ("m3", "m2", "m1"):
            self.entrances.remove(name)
            await self.wait_for_progress()
            await self.harness.restart(name, TODAY)
            await self.harness.wait_settled()
            self.entrances.append(name)
            await self.wait_for_progress()
        self.stopping = True


@pytest.mark.parametrize("language", ["python", "typescript", "go"])
async def test_the_released_shop_and_gateways_roll_to_today_without_a_failed_call(
    language, tree, tmp_path, monkeypatch
):
    old = released(LAST_RELEASE)
    old_shop, new_shop = await asyncio.to_thread(shop_commands, language, tree, tmp_path)
    kinds = runpy.run_path(str(tree / "examples/shop/python/shop.py"))

    def use_host_of(programs):
        monkeypatch.setattr(entity_host, "OWN_PROGRAM", (programs.python, "-I", "-m"))

    async with AsyncExitStack() as stack:
        port = stack.enter_context(claimed_base_port())
        cluster = stack.enter_context(DevCluster(tmp_path / "dev", sidecar_command=old.sidecar))
        use_host_of(old)
        store = "" if language == "python" else entity_host.OWN_DATABASE
        cluster.up(
            3, partitions=8, worker=old_shop, entity_store=store, base_port=port, timeout_s=WAIT_S
        )
        clients = [parti.Client(member.addresses.app) for member in cluster.members()]
        buyers = Buyers([await stack.enter_async_context(x) for x in clients], kinds["Article"])
        gateways = gateway_cluster(tmp_path, 3, *PATIENT, options=["--check-epoch"], programs=old)
        editors = Editors(await stack.enter_async_context(gateways))
        async with asyncio.TaskGroup() as load:
            for key in KEYS:
                load.create_task(buyers.buy(key))
                load.create_task(editors.edit(key))
            load.create_task(editors.roll())
            await buyers.wait_for_progress()
            use_host_of(TODAY)
            # In the first step, today's host serves an application with the released SDK.
            for name, shop in (("m3", old_shop), *((x, new_shop) for x in ("m2", "m1", "m3"))):
                await asyncio.to_thread(replace, cluster, name, TODAY, shop)
                await buyers.wait_for_progress()
            buyers.stopping = True
        async with asyncio.timeout(WAIT_S):  # the last tells may still be on their way
            for key, sold in buyers.sold.items():
                customer = clients[0].entity(kinds["Customer"], key)
                while (thanked := await customer.pieces()) < sold:  # noqa: ASYNC110
                    await asyncio.sleep(0.05)
                assert thanked == sold, f"customer {key}"
