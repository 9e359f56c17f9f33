"""Neither a roll from the last release nor the rise of the level cuts a transfer in half."""

from __future__ import annotations

import asyncio
import shutil
from contextlib import AsyncExitStack
from pathlib import Path

import pytest

import parti
from parti_cli.dev import entity_host
from parti_cli.dev.cluster import DevCluster
from parti_proto import admin_pb2
from tests.process.ports import claimed_base_port
from tests.process.upgrades.roll_steps import WAIT_S, replace, until
from tests.released.programs import LAST_RELEASE, TODAY, released
from tests.sdks.releases.desks import released_sdks

pytestmark = [pytest.mark.process, pytest.mark.external, pytest.mark.timeout(600)]

KEYS = [str(number) for number in range(12)]


class Account(parti.Entity):
    async def add(self, cents: int) -> int: ...

    @parti.shared
    async def transfer(self, to: str) -> None: ...


async def test_transfers_are_whole_until_they_are_refused(tmp_path, monkeypatch):
    old, done, refusals = released(LAST_RELEASE), dict.fromkeys(KEYS, 0), []
    (tmp_path / "node_modules").mkdir()
    (tmp_path / "node_modules/parti").symlink_to(released_sdks() / "typescript")
    bank = ["node", str(shutil.copy(Path(__file__).with_name("bank.mjs"), tmp_path))]

    async def transfer(client, key):
        try:
            while True:
                await client.entity(Account, key, timeout=WAIT_S).transfer(f"to {key}")
                done[key] += 1
        except parti.HandlerFailed as error:
            refusals.append(str(error))

    async def progress():
        before = dict(done)
        await until(lambda: refusals or all(done[key] > before[key] + 1 for key in KEYS))
        assert not refusals

    async with AsyncExitStack() as stack:
        port = stack.enter_context(claimed_base_port())
        cluster = stack.enter_context(DevCluster(tmp_path / "dev", sidecar_command=old.sidecar))
        monkeypatch.setattr(entity_host, "OWN_PROGRAM", (old.python, "-I", "-m"))
        store = entity_host.OWN_DATABASE
        cluster.up(
            3, partitions=8, worker=bank, entity_store=store, base_port=port, timeout_s=WAIT_S
        )
        client = await stack.enter_async_context(parti.Client(cluster.addresses("m1").app))
        async with asyncio.TaskGroup() as load:
            for key in KEYS:
                load.create_task(transfer(client, key))
            await progress()
            monkeypatch.setattr(entity_host, "OWN_PROGRAM", (TODAY.python, "-I", "-m"))
            for name in ("m3", "m2", "m1"):
                await asyncio.to_thread(replace, cluster, name, TODAY, bank)
                await progress()
            with cluster.admin("m1") as admin:
                request = admin_pb2.RaiseLevelRequest()
                await asyncio.to_thread(admin.call, admin.stub.RaiseLevel, request)
            await until(lambda: len(refusals) == len(KEYS))
        assert all("only shared methods" in text for text in refusals), refusals
        for key, count in done.items():
            balances = [await client.entity(Account, x).add(0) for x in (key, f"to {key}")]
            assert balances == [-count, count], key
