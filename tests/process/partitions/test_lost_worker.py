"""What the CLI and the live page show for a member whose worker died, during the grace period."""

import asyncio
import json
from pathlib import Path
from typing import Any

import pytest

from parti_cli.dev.cluster import Part
from parti_proto import admin_pb2
from tests.process.harness import Harness, running_cluster
from tests.process.splitting import cli
from tests.support.waiting import eventually

pytestmark = [pytest.mark.process, pytest.mark.timeout(120)]

# Long timeouts, so that neither the grace period nor a busy machine makes a member unready.
PATIENT = ("--worker-grace-ms=3600000", "--lease-ttl-ms=10000")


async def shown(harness: Harness, asked: str, command: str) -> Any:
    done = await cli(harness, asked, command, "--output=json")
    assert done.returncode == 0, done.stderr
    return json.loads(done.stdout)


async def with_worker(harness: Harness) -> set[str]:
    """Return the members that have a worker according to GetTraffic, the live page's source."""

    def ask() -> set[str]:
        with harness.cluster.admin("m1") as admin:
            reply = admin.call(admin.stub.GetTraffic, admin_pb2.GetTrafficRequest())
            return {each.name for each in reply.members if each.worker_attached}

    return await asyncio.to_thread(ask)


async def test_a_member_is_not_ready_during_the_grace_of_its_worker(tmp_path: Path) -> None:
    async def ready(asked: str) -> set[str]:
        return {row["name"] for row in await shown(harness, asked, "members") if row["ready"]}

    async def noticed() -> bool:
        return await ready("m1") == {"m1"}

    async def back() -> bool:
        return await ready("m1") == {"m1", "m2"}

    async with running_cluster(tmp_path, 2, arguments=PATIENT) as harness:
        theirs = await harness.owned("m2", "m1")
        await harness.kill("m2", part=Part.WORKER)

        await eventually(noticed, "m2 is not ready")
        assert await ready("m2") == {"m1"}
        stats = await shown(harness, "m2", "stats")
        assert (stats["ready"], stats["member"]["worker_attached"]) == (1, False)
        assert await with_worker(harness) == {"m1"}
        assert await harness.owned("m2", "m1") == theirs

        await asyncio.to_thread(harness.cluster.start_ended)
        await eventually(back, "m2 is ready again")
