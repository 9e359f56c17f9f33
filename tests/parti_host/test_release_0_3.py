"""Hosts of release 0.3 beside today's, while the application's list becomes a log."""

from __future__ import annotations

import asyncio
import sys

import pytest

from parti_cli.dev import entity_host
from parti_cli.dev.cluster import DevCluster, Part
from tests.parti_host.application import call
from tests.process.ports import claimed_base_port
from tests.released.programs import RELEASE_0_3, TODAY, released
from tests.support.clusters import wait_settled
from tests.support.waiting import eventually

pytestmark = [pytest.mark.process, pytest.mark.external, pytest.mark.timeout(900)]

WAIT_S = 120
KEYS = [str(number) for number in range(8)]
WITH_LIST, WITH_LOG = (
    [sys.executable, "-m", f"tests.parti_host.{name}"] for name in ("application", "with_log")
)


async def test_a_released_host_never_serves_or_changes_a_log(tmp_path, monkeypatch):
    old, expected = released(RELEASE_0_3), {key: [] for key in KEYS}

    def use_host_of(programs):
        monkeypatch.setattr(entity_host, "OWN_PROGRAM", (programs.python, "-I", "-m"))

    def restart(name, programs, worker):
        use_host_of(programs)
        with cluster._changing() as state:
            state.worker_command = worker
        cluster.restart(name, timeout_s=WAIT_S)

    async def both_own():
        rows = await asyncio.to_thread(cluster.partitions, "m1")
        return len({row.owner for row in rows} - {0}) == 2

    async def add_to_all(line):
        for key in KEYS:
            expected[key].append(line)
            got = await call(url, "Log.add", key, line, timeout_ms=WAIT_S * 1000)
            assert (got.status, got.body) == (200, len(expected[key]))

    with claimed_base_port() as port, DevCluster(tmp_path) as cluster:
        use_host_of(old)
        options = {"entity_store": entity_host.OWN_DATABASE, "base_port": port, "timeout_s": WAIT_S}
        patient = ["--lease-ttl-ms", "20000"]
        cluster.up(2, partitions=4, worker=WITH_LIST, sidecar_arguments=patient, **options)
        url = f"http://{cluster.addresses('m1').http}"
        await add_to_all("released")
        await asyncio.to_thread(restart, "m2", TODAY, WITH_LOG)
        await eventually(both_own, "both members own partitions", WAIT_S)
        await add_to_all("mixed")

        # The released host refuses the updated application, so today's host gets all entities.
        await asyncio.to_thread(restart, "m1", old, WITH_LOG)
        host_log = cluster.files.log("m1", Part.HOST)
        refusal = "the manifest has protocol 2"
        await eventually(lambda: refusal in host_log.read_text(), refusal, WAIT_S)
        await add_to_all("refused")
        assert not cluster.status("m1", WAIT_S).worker_attached

        # After a rollback it owns entities with logs, and runs no method on them.
        await asyncio.to_thread(restart, "m1", old, WITH_LIST)
        await eventually(both_own, "both members own partitions", WAIT_S)
        wait_settled(cluster, timeout_s=WAIT_S)
        tries = (call(url, "Log.read", key, timeout_ms=3_000) for key in KEYS)
        answers = dict(zip(KEYS, await asyncio.gather(*tries), strict=True))
        refused = {key: got for key, got in answers.items() if got.status != 200}
        assert any("version" in got.body["message"] for got in refused.values())
        assert all(answers[key].body == expected[key] for key in KEYS if key not in refused)

        await asyncio.to_thread(restart, "m1", TODAY, WITH_LOG)
        await add_to_all("today")
        for key in KEYS:
            got = await call(url, "Log.read", key, timeout_ms=WAIT_S * 1000)
            assert got.body == expected[key]
