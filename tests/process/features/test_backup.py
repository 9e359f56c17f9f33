"""Backup and restore of real clusters under load."""

from __future__ import annotations

import asyncio
import json
import os
import random
import re
import subprocess
import sys
import time
from pathlib import Path

import pytest

import parti
from parti.entities.stores import Fence, store_at
from parti_cli.dev.cluster import DevCluster
from parti_cli.dev.launching import SIDECAR_COMMAND
from parti_kv.limits import RECORD_OVERHEAD_BYTES, STORE_BYTES_MAX_MAX
from parti_operator.spec.sidecar_resources import DEFAULTS
from tests.feeds.commands import parti_command
from tests.process.harness import Harness, running_cluster
from tests.process.history import Outcome
from tests.process.load import Load
from tests.support.waiting import eventually

pytestmark = [pytest.mark.process, pytest.mark.timeout(300)]

# Small values are the slowest to save: PARTI_BACKUP_VALUE_BYTES=16.
VALUE_BYTES = int(os.environ.get("PARTI_BACKUP_VALUE_BYTES", "16000"))
PARTITIONS = 6
FULL_STORE = ["--kv-bytes-max", str(STORE_BYTES_MAX_MAX)]


class Counter(parti.Entity):
    count: int = 0

    async def add(self) -> int:
        self.count += 1
        return self.count


async def _fill(client: parti.Client) -> None:
    value = random.Random(1).randbytes(VALUE_BYTES)
    count = STORE_BYTES_MAX_MAX // (RECORD_OVERHEAD_BYTES + 8 + VALUE_BYTES) - 5
    for start in range(0, count, 64):
        numbers = range(start, min(start + 64, count))
        await client.kv.txn([], [parti.kv.Put(f"{n:08}", value) for n in numbers], timeout=60)


async def _sessions(harness: Harness) -> dict[str, int]:
    return {name: each.session for name, each in (await harness.members("m1")).items()}


def _peak_mib(harness: Harness, member: str) -> int:
    sidecar = harness.cluster.member(member).sidecar
    assert sidecar is not None
    status = Path(f"/proc/{sidecar.pid}/status").read_text(encoding="utf-8")
    return int(re.findall(r"VmHWM:\s+(\d+)", status)[0]) >> 10


@pytest.mark.skipif(sys.platform != "linux", reason="reads the peak memory from /proc")
async def test_a_full_store_is_saved_under_load_and_restored_within_the_memory_limit(
    tmp_path: Path,
) -> None:
    file = tmp_path / "full.backup"
    (tmp_path / "old").mkdir()
    async with running_cluster(
        tmp_path / "old", 3, partitions=PARTITIONS, arguments=FULL_STORE
    ) as old:
        async with parti.Client(old.cluster.addresses("m1").app) as client:
            await _fill(client)
        await old.wait_settled()
        leader, senders = await old.leader("m1"), await old.senders_everywhere()
        sessions, before_mib = await _sessions(old), _peak_mib(old, leader)
        async with Load(senders, per_s=200, partitions=range(PARTITIONS)):
            began = time.monotonic()
            await parti_command(f"backup save {file} --addr {old.cluster.addresses(leader).admin}")
            save_s = time.monotonic() - began
        assert {each.outcome for each in old.sent} == {Outcome.ACKNOWLEDGED}
        assert await _sessions(old) == sessions
        saving_mib = _peak_mib(old, leader)

    saved = json.loads(await parti_command(f"backup show {file} -o json"))
    assert saved["store_bytes"] > 0.99 * STORE_BYTES_MAX_MAX
    (tmp_path / "new").mkdir()
    restore = [*FULL_STORE, "--restore", str(file)]
    async with running_cluster(
        tmp_path / "new", 2, partitions=PARTITIONS, arguments=restore
    ) as new:
        line = f"backup save {file} -o json --addr {new.cluster.addresses('m2').admin}"
        again = json.loads(await parti_command(line))
        restoring_mib = _peak_mib(new, "m1")
    assert (again["keys"], again["store_bytes"]) == (saved["keys"], saved["store_bytes"])
    print(  # noqa: T201 - the measurement, for `pytest -s`
        f"{saved['keys']} keys saved in {save_s:.2f} s beside {len(old.sent)} messages; peak MiB: "
        f"{before_mib} before, {saving_mib} after saving, {restoring_mib} after restoring"
    )
    limit_mib = int(DEFAULTS["limits"]["memory"].removesuffix("Mi"))
    assert max(saving_mib, restoring_mib) < limit_mib


async def test_an_entity_database_serves_the_restored_cluster_only_after_adopt(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    file, database = tmp_path / "saved.backup", f"sqlite:///{tmp_path}/entities.db"
    with DevCluster(tmp_path / "old") as old:
        await asyncio.to_thread(old.up, 1, partitions=2)
        addresses = old.addresses("m1")
        worker = parti.EntityWorker(Counter, store=database, address=addresses.app)
        async with worker, parti.Client(addresses.app) as client:
            assert await client.entity(Counter, "a").add() == 1
            await parti_command(f"backup save {file} --addr {addresses.admin}")
            assert await client.entity(Counter, "a").add() == 2

    with DevCluster(tmp_path / "new") as new:
        up = [sys.executable, "-m", "parti_cli.main", "dev", "up", "-n", "1", "--restore", file]
        await asyncio.to_thread(subprocess.run, [*up, "--dir", new.files.directory], check=True)
        status, address = new.status("m1"), new.addresses("m1").app
        assert status.partitions == 2
        worker = parti.EntityWorker(Counter, store=database, address=address)
        async with worker, parti.Client(address) as client:
            assert await client.kv.get("parti/entities/database") is not None
            remedy = f"adopt STORE {status.cluster_id}"
            await eventually(lambda: remedy in caplog.text, "the worker asks for adopt")
            store = store_at(database)
            await store.adopt(status.cluster_id)
            await store.close()
            assert await client.entity(Counter, "a").add() == 3


async def test_adopt_clears_the_refusals_of_a_worker_that_owns_nothing(tmp_path: Path) -> None:
    database = f"sqlite:///{tmp_path}/entities.db"
    store = store_at(database)
    await store.take("former", [Fence(1, 0, 1, 1)])
    with DevCluster(tmp_path / "new") as new:
        await asyncio.to_thread(new.up, 2, partitions=1)
        names = ("m1", "m2")
        first, second = (
            parti.EntityWorker(Counter, store=database, address=new.addresses(name).app)
            for name in names
        )

        def refusing() -> list[bool]:
            return [bool(new.status(name).troubles) for name in names]

        async with first, second:
            await eventually(lambda: all(refusing()), "both workers refuse the partition")
            await store.adopt(new.status("m1").cluster_id)
            await store.close()
            await eventually(lambda: not any(refusing()), "no worker refuses it")
            await eventually(lambda: bool(first.partitions or second.partitions), "it is served")


def test_the_sidecar_reports_a_truncated_backup_and_exits_with_2(tmp_path: Path) -> None:
    (file := tmp_path / "saved.backup").write_bytes(b"parti backup")
    flags = [f"--{api}-address=127.0.0.1:0" for api in ("app", "peer", "admin", "http")]
    done = subprocess.run(
        [*SIDECAR_COMMAND, *flags, "--data-dir", tmp_path / "data", "--bootstrap"],
        env=os.environ | {"PARTI_RESTORE": str(file)},
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )
    assert done.returncode == 2
    assert f"restore: {file} is truncated" in done.stderr
    assert "Traceback" not in done.stderr
