"""With little CPU, a cluster slows down and never collapses. `tests.bench.cpu_limits` has more."""

import asyncio
import re
import subprocess
import sys

import pytest

from parti_cli.dev.launching import import_path_environment
from parti_operator.admin_messages import sidecar_seen
from tests.process.limits.cpu_groups import cpu_root, set_limit
from tests.process.limits.throttled import Limits, throttled_cluster
from tests.released.programs import TODAY
from tests.support.layout import ROOT
from tests.support.waiting import eventually

pytestmark = [
    pytest.mark.process,
    pytest.mark.long,
    pytest.mark.alone,
    pytest.mark.timeout(600),
    pytest.mark.skipif(not cpu_root(), reason="needs the right to make cgroups with a CPU limit"),
]


async def test_five_members_that_share_180m_start_and_recover(tmp_path):
    async with throttled_cluster(tmp_path, 5) as cluster:
        cluster.limit(Limits(shared=180))
        await cluster.cold_start()
        first = await cluster.first_calls()
        assert first.served > first.failures.total(), first
        assert (first.back_s < 15, first.elections) == (True, 0), first
        restarts = await cluster.two_restarts()
        assert restarts.served > restarts.failures.total(), restarts
        assert restarts.back_s < 30, restarts
        killed = await cluster.killed_leader()
        assert killed.served > killed.failures.total(), killed
        assert killed.back_s < 15, killed


async def test_twelve_members_at_60m_survive_their_first_calls(tmp_path):
    async with throttled_cluster(tmp_path, 12) as cluster:
        await cluster.cold_start()
        cluster.limit(Limits(each=60, voters=180))
        first = await cluster.first_calls()
        assert first.served > first.failures.total(), first
        assert (first.back_s < 15, first.elections) == (True, 0), first


async def test_a_burst_at_50m_ends_no_lease(tmp_path):
    async with throttled_cluster(tmp_path, 3) as cluster:
        await cluster.cold_start()
        cluster.limit(Limits(each=50))
        burst = await cluster.burst()
        assert burst.served > 0 < burst.failures.total(), burst
        assert (burst.back_s < 5, burst.elections, burst.lost_leases) == (True, 0, 0), burst


async def test_a_starved_member_names_the_shortage_until_it_ends(tmp_path):
    async with throttled_cluster(tmp_path, 3) as cluster:
        await cluster.cold_start()
        # At 50m, the loop may never wait for more than one period, which is below `CPU_LAG_MS`.
        set_limit(cluster.group / "m2", 25)
        load = asyncio.create_task(cluster.capacity(seconds=600))
        try:
            await cluster.wait_log("m2", "lacks CPU", "spec.sidecar.resources")
            await eventually(lambda: is_named(cluster), "`parti members` at m1 names it")
            assert sidecar_seen(await cluster.status("m2")).lacks_cpu
        finally:
            load.cancel()
        cluster.limit(Limits())

        async def has_ended():
            return not (await cluster.status("m2")).lacks_cpu

        await eventually(has_ended, "the shortage ends")


async def is_named(cluster):
    at = f"--addr={cluster.cluster.addresses('m1').admin}"
    command = [*TODAY.cli, "members", at, f"--tls-dir={cluster.cluster.files.certificates}"]
    done = await asyncio.to_thread(subprocess.run, command, capture_output=True, text=True)
    return re.search(r"m2(, m3)?: the sidecar lacks CPU", done.stdout + done.stderr)


def test_the_benchmark_prints_its_table():
    command = [sys.executable, "-m", "tests.bench.cpu_limits", "--members=3", "--limit=500"]
    output = subprocess.check_output(
        [*command, "--phases=idle,10"], env=import_path_environment(), cwd=ROOT, text=True
    )
    assert "| 10 calls/s at each | " in output
