"""The background work of examples/http/background never runs at two owners of a partition."""

import asyncio
import re
from collections import defaultdict

import pytest

from parti_cli.dev.cluster import Part
from parti_cli.dev.processes import is_running
from tests.process.http_workers.servers import PARTITIONS, serving
from tests.process.membership.crash_helpers import wait_for_voters
from tests.programs import program
from tests.support.waiting import eventually

pytestmark = [pytest.mark.external, pytest.mark.process, pytest.mark.timeout(240)]

STEP = re.compile(r"^(\d+): polling partition (\d+) in epoch (\d+)\n", re.MULTILINE)


def steps(harness):
    """Return the time, epoch and member of each partition's steps of work, oldest first."""
    found = defaultdict(list)
    for path in harness.cluster.files.directory.glob("members/*/worker.log"):
        for time_ms, partition, epoch in STEP.findall(path.read_text()):
            found[partition].append((int(time_ms), int(epoch), path.parent.name))
    return [sorted(each) for each in found.values()]


async def polled_by(harness, *members):
    def holds():
        newest = [each[-1][2] for each in steps(harness)]
        return len(newest) == PARTITIONS and set(newest) == set(members)

    await eventually(holds, f"{members} poll all partitions", 60)


async def test_a_worker_stops_its_work_before_the_next_owner_starts(tmp_path):
    server = ["node", program("http-background") / "app.mjs"]
    path = "--worker-partitions-path=/partitions"
    async with serving(tmp_path, 3, server, path, lease_ms=2_000) as harness:
        await wait_for_voters(harness, "m1", 3)
        await polled_by(harness, "m1", "m2", "m3")
        harness.pause("m2", Part.SIDECAR)
        await polled_by(harness, "m1", "m3")
        harness.resume("m2", Part.SIDECAR)
        await polled_by(harness, "m1", "m2", "m3")
        await harness.kill("m3", part=Part.SIDECAR)
        await polled_by(harness, "m1", "m2")
        assert is_running(harness.cluster.member("m3").worker)
        await asyncio.to_thread(harness.cluster.start_ended)
        await polled_by(harness, "m1", "m2", "m3")
        for each in steps(harness):
            epochs = [epoch for _, epoch, _ in each]
            assert epochs == sorted(epochs), each
