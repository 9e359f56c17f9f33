"""An application that cannot load its partitions: they move away, and the reason is reported."""

import asyncio
from pathlib import Path

import pytest

from parti_cli.dev.cluster import Part
from parti_proto import admin_pb2
from tests.process.harness import Harness, running_cluster
from tests.process.history import Outcome
from tests.support.waiting import eventually

pytestmark = [pytest.mark.process, pytest.mark.timeout(120)]

RESTARTS_IN_TIME = ("--worker-grace-ms", "60s")  # so that the next worker gets the partitions
FAILURE = "OSError: the volume of m2 is not mounted"


async def explanation(harness: Harness, partition: int) -> str:
    def ask() -> str:
        with harness.cluster.admin("m1") as admin:
            request = admin_pb2.ExplainPartitionRequest(partition=partition)
            text: str = admin.call(admin.stub.ExplainPartition, request).explanation
            return text

    return await asyncio.to_thread(ask)


async def test_partitions_leave_a_member_whose_application_cannot_load_them(
    tmp_path: Path,
) -> None:
    async with running_cluster(tmp_path, 2, arguments=RESTARTS_IN_TIME) as harness:
        theirs = await harness.owned("m2", "m1")
        (harness.notes / "m2.cannot-load").write_text("the volume of m2 is not mounted")
        await harness.kill("m2", part=Part.WORKER)
        await asyncio.to_thread(harness.cluster.start_ended)

        async def left() -> bool:
            return await harness.owned("m2", "m1") == []

        await eventually(left, "m2 owns nothing")
        sender = await harness.sender("m1")
        sent = await asyncio.gather(*(sender.send(partition=number) for number in theirs))
        assert {each.outcome for each in sent} == {Outcome.ACKNOWLEDGED}
        text = await explanation(harness, theirs[0])
        assert f"The application of m2 could not take it: {FAILURE}." in text
        member = (await harness.members("m1"))["m2"]
        assert (member.not_taken, member.trouble) == (len(theirs), FAILURE)
        assert member.owned_not_taken == 0

        (harness.notes / "m2.cannot-load").unlink()
        await harness.kill("m2", part=Part.WORKER)
        await asyncio.to_thread(harness.cluster.start_ended)
        await harness.wait_spread(2)
        harness.judge()


async def test_the_leader_reports_when_the_workers_refuse_all_that_they_own(tmp_path: Path) -> None:
    async with running_cluster(tmp_path, 2, arguments=RESTARTS_IN_TIME) as harness:
        for name in ("m1", "m2"):
            (harness.notes / f"{name}.cannot-load").write_text("fenced out")
            await harness.kill(name, part=Part.WORKER)
        await asyncio.to_thread(harness.cluster.start_ended)

        async def all_refused() -> bool:
            rows = (await harness.members("m1")).values()
            owned = [row.partitions_owned for row in rows]
            return any(owned) and owned == [row.owned_not_taken for row in rows]

        await eventually(all_refused, "every owned partition is refused")
