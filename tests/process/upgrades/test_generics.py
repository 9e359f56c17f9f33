"""A worker of release 0.8 and one of today take turns serving entities with generic annotations."""

from __future__ import annotations

import asyncio
import subprocess
from collections import defaultdict
from contextlib import AsyncExitStack
from datetime import datetime
from zoneinfo import ZoneInfo

import pytest

import parti
from parti_cli.dev.cluster import DevCluster
from tests.process.ports import claimed_base_port
from tests.process.upgrades import generic_app
from tests.process.upgrades.generic_app import Order, Page, Shop
from tests.process.upgrades.roll_steps import WAIT_S, replace
from tests.released.programs import RELEASE_0_8, TODAY, released

pytestmark = [pytest.mark.process, pytest.mark.external, pytest.mark.timeout(900)]


async def test_each_release_continues_with_what_the_other_has_saved(tmp_path):
    old, saved = released(RELEASE_0_8), defaultdict(list)

    def command(programs):
        return programs.with_sdk(generic_app.__name__, f"sqlite:///{tmp_path}/entities.db")

    async def move_to(member, programs):
        move = [*TODAY.cli, "move", "0", member, "--addr", cluster.addresses("m1").admin]
        await asyncio.to_thread(subprocess.run, move, check=True, timeout=WAIT_S)
        async with asyncio.timeout(WAIT_S):
            while await client.entity(Shop, "a", timeout=WAIT_S).release() != programs.version:  # noqa: ASYNC110
                await asyncio.sleep(0.1)

    async with AsyncExitStack() as stack:
        port = stack.enter_context(claimed_base_port())
        cluster = stack.enter_context(DevCluster(tmp_path / "dev", sidecar_command=old.sidecar))
        cluster.up(2, partitions=1, worker=command(old), base_port=port, timeout_s=WAIT_S)
        await asyncio.to_thread(replace, cluster, "m2", TODAY, command(TODAY))
        client = await stack.enter_async_context(parti.Client(cluster.addresses("m1").app))
        for turn, (member, programs) in enumerate([("m1", old), ("m2", TODAY)] * 3):
            await move_to(member, programs)
            # Each turn adds an entity, so that both releases also create some.
            for key in map(str, range(turn + 1)):
                shop = client.entity(Shop, key, timeout=WAIT_S)
                order = Order(turn, datetime(2027, 3, 1, tzinfo=ZoneInfo("Europe/Berlin")))
                assert await shop.put(order, Page[Order](items=[order])) == order
                saved[key].append(order)
                rows, pages = saved[key], [Page[Order](items=[x]) for x in saved[key]]
                by_id = {str(at): row for at, row in enumerate(rows)}
                assert repr(await shop.read()) == repr((rows, by_id, pages, rows)), (turn, key)
                assert await shop.release() == programs.version
