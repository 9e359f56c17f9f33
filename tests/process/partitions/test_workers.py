"""Workers that crash, hang, freeze, never release a partition, are duplicated, or are absent."""

import asyncio
import time
from pathlib import Path

import pytest

from parti_cli.dev.cluster import Part
from parti_cli.dev.processes import is_running
from parti_proto import app_pb2
from tests.process.harness import running_cluster
from tests.process.history import Outcome
from tests.process.load import Load, settled
from tests.process.partitions.worker_helpers import begun
from tests.support.waiting import eventually

pytestmark = [pytest.mark.process, pytest.mark.timeout(120)]

GRACE_MS = 1_500
HANDOVER_MS = 1_000


async def test_a_crashed_worker_is_waited_for_then_its_partitions_move(tmp_path: Path) -> None:
    arguments = ("--worker-grace-ms", str(GRACE_MS))
    async with running_cluster(tmp_path, 2, arguments=arguments) as harness:
        sender = await harness.sender("m1")
        theirs = await harness.owned("m2", "m1")
        epochs = {each.partition: each.epoch for each in await harness.table("m1")}
        await asyncio.gather(*(sender.send(partition=number) for number in theirs))  # none loads
        ordered_at = time.monotonic()
        await harness.kill("m2", part=Part.WORKER)
        await harness.wait_log("m2", "worker left")
        sent = await asyncio.gather(*(sender.send(partition=number) for number in theirs))
        assert {each.outcome for each in sent} == {Outcome.ACKNOWLEDGED}
        assert time.monotonic() - ordered_at > GRACE_MS / 1000
        assert all(each.epoch > epochs[number] for each, number in zip(sent, theirs, strict=True))
        assert await harness.owned("m2", "m1") == []
        harness.judge()


async def test_a_worker_back_within_the_grace_gets_its_partitions_under_new_epochs(
    tmp_path: Path,
) -> None:
    arguments = ("--worker-grace-ms", "20000")
    async with running_cluster(tmp_path, 2, arguments=arguments) as harness:
        sender = await harness.sender("m1")
        theirs = await harness.owned("m2", "m1")
        epochs = {each.partition: each.epoch for each in await harness.table("m1")}
        async with Load([sender]):
            await settled(sender, 20)
            await harness.kill("m2", part=Part.WORKER)
            parked = [asyncio.create_task(sender.send(partition=number)) for number in theirs]
            await asyncio.to_thread(harness.cluster.start_ended)
            sent = await asyncio.gather(*parked)
        assert {each.outcome for each in sent} == {Outcome.ACKNOWLEDGED}
        assert await harness.owned("m2", "m1") == theirs
        assert {each.epoch - epochs[number] for each, number in zip(sent, theirs, strict=True)} == {
            1
        }
        verdict = harness.judge()
        assert verdict.outcomes[Outcome.REFUSED] == 0, f"\n{verdict}"
        assert set(verdict.reasons) <= {"WORKER_LOST"}, f"\n{verdict}"


@pytest.mark.parametrize("order", ["hang", "keep"])
async def test_a_worker_that_does_not_release_a_partition_is_cut_off(
    tmp_path: Path, order: str
) -> None:
    arguments = ("--handover-ms", str(HANDOVER_MS), "--move-patience-ms", "200")
    async with running_cluster(tmp_path, 2, arguments=arguments) as harness:
        sender = await harness.sender("m1")
        stuck, *others = await harness.owned("m2", "m1")
        hanging = await begun(harness, sender, stuck, order, timeout_s=20)
        await asyncio.gather(*(sender.send(partition=number) for number in others))
        before = (await harness.table("m1"))[stuck].epoch
        asked_at = time.monotonic()
        await harness.move(stuck, "m1", asked="m1")
        await harness.wait_phase(stuck, app_pb2.PHASE_REVOKING, "m1")
        waiting = asyncio.create_task(sender.send(partition=stuck, timeout_s=20))
        assert await harness.wait_owner(stuck, "m1", "m1") == before + 1
        assert time.monotonic() - asked_at > HANDOVER_MS / 1000
        assert (await waiting).outcome is Outcome.ACKNOWLEDGED
        if order == "hang":
            answer = await hanging
            assert (answer.outcome, answer.reason) == (Outcome.UNKNOWN, "WORKER_LOST")
        assert await harness.metric("m2", "parti_handovers_cut_off_total") == 1
        served = await asyncio.gather(*(sender.send(partition=number) for number in others))
        assert {each.outcome for each in served} == {Outcome.ACKNOWLEDGED}
        harness.judge()


async def test_a_hanging_message_runs_into_its_deadline_and_harms_no_other_partition(
    tmp_path: Path,
) -> None:
    async with running_cluster(tmp_path, 2) as harness:
        sender = await harness.sender("m1")
        stuck, *others = await harness.owned("m2", "m1")
        hanging = await begun(harness, sender, stuck, "hang", timeout_s=1)
        served = await asyncio.gather(*(sender.send(partition=number) for number in others))
        assert {each.outcome for each in served} == {Outcome.ACKNOWLEDGED}
        answer = await hanging
        assert (answer.outcome, answer.reason) == (Outcome.UNKNOWN, "DEADLINE_EXCEEDED")
        harness.judge()


async def test_a_second_worker_replaces_the_first(tmp_path: Path) -> None:
    async with running_cluster(tmp_path, 2) as harness:
        senders = await harness.senders_everywhere()
        theirs = await harness.owned("m2", "m1")
        epochs = {each.partition: each.epoch for each in await harness.table("m1")}
        first = harness.cluster.member("m2").worker
        assert first is not None
        slow = await begun(harness, senders[0], theirs[0], "sleep 20000", timeout_s=30)
        async with Load(senders):
            await settled(senders[0], 20)
            second = harness.second_worker("m2")
            await eventually(lambda: not is_running(first), "the first worker exits")
            assert (await slow).reason == "WORKER_LOST"
            await settled(senders[1], 100)
        assert is_running(second)
        sent = await asyncio.gather(*(senders[0].send(partition=number) for number in theirs))
        assert {each.outcome for each in sent} == {Outcome.ACKNOWLEDGED}
        assert all(
            each.epoch == epochs[number] + 1 for each, number in zip(sent, theirs, strict=True)
        )
        verdict = harness.judge()
        assert verdict.outcomes[Outcome.REFUSED] == 0, f"\n{verdict}"
        assert set(verdict.reasons) <= {"WORKER_LOST"}, f"\n{verdict}"


async def test_a_frozen_worker_delays_only_its_own_partitions(tmp_path: Path) -> None:
    async with running_cluster(tmp_path, 2) as harness:
        sender = await harness.sender("m1")
        ours, theirs = await harness.owned("m1", "m1"), await harness.owned("m2", "m1")
        slow = await begun(harness, sender, theirs[0], "sleep 2000", timeout_s=20)
        harness.pause("m2", Part.WORKER)
        waiting = [
            asyncio.create_task(sender.send(partition=number, timeout_s=20)) for number in theirs
        ]
        late = [
            asyncio.create_task(sender.send(partition=number, timeout_s=0.5)) for number in theirs
        ]
        served = await asyncio.gather(*(sender.send(partition=number) for number in ours))
        assert {each.outcome for each in served} == {Outcome.ACKNOWLEDGED}
        given_up = await asyncio.gather(*late)
        assert {each.reason for each in given_up} == {"DEADLINE_EXCEEDED"}
        assert Outcome.ACKNOWLEDGED not in {each.outcome for each in given_up}
        harness.resume("m2", Part.WORKER)
        answers = await asyncio.gather(slow, *waiting)
        assert {each.outcome for each in answers} == {Outcome.ACKNOWLEDGED}
        verdict = harness.judge()
        assert slow.result().message in {each.message for each in verdict.thawed}


async def test_a_router_only_member_sends_and_owns_nothing(tmp_path: Path) -> None:
    async with running_cluster(tmp_path, 2) as harness:
        name = await asyncio.to_thread(harness.cluster.add, sidecar_arguments=("--role", "router"))
        refused = harness.cluster.member(name).worker
        assert refused is not None
        await eventually(lambda: not is_running(refused), "its worker is refused and exits")
        log = harness.cluster.files.log(name, "worker").read_text(encoding="utf-8")
        assert "this sidecar only routes" in log
        sender = await harness.sender(name)
        async with Load([sender]):
            await settled(sender, 200)
        assert await harness.owned(name, "m1") == []
        assert (await harness.status(name)).version
        assert set(harness.judge().outcomes) == {Outcome.ACKNOWLEDGED}
