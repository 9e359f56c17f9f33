"""Full queues and expired deadlines: messages are refused in time, with the right `executed`."""

import asyncio
from collections.abc import Sequence
from pathlib import Path

import pytest

from parti_cli.dev.cluster import Part
from tests.process.harness import Harness, running_cluster
from tests.process.history import Outcome, Sent
from tests.process.recorder import read_executions
from tests.support.waiting import eventually

pytestmark = [
    pytest.mark.process,
    pytest.mark.timeout(120),
    pytest.mark.usefixtures("late_answers_count"),
]

PARKED_MAX = 8
CREDITS, PARTITION_CREDITS = 4, 2
BACKLOG = 4_400  # more than the window and the parking of a partition hold
WINDOW = 256  # in flight to one partition; the others are parked
SHORT_S = 0.4


async def wait_parked(harness: Harness, member: str, count: int) -> None:
    async def parked() -> bool:
        return (await harness.status(member)).parked_messages >= count

    await eventually(parked, f"{count} messages are parked at {member}", timeout_s=10)


def outcomes(sent: Sequence[Sent]) -> set[tuple[Outcome, str]]:
    return {(each.outcome, each.reason) for each in sent}


async def test_a_full_parking_queue_refuses_immediately_and_loses_nothing(tmp_path: Path) -> None:
    arguments = ("--parked-messages-per-partition", str(PARKED_MAX), "--worker-grace-ms", "30000")
    async with running_cluster(tmp_path, 2, arguments=arguments) as harness:
        # The owner refuses its own clients at once. Another member would also accept a window of
        # messages whenever a refusal is still on its way.
        sender = await harness.sender("m2")
        shut, other = (await harness.owned("m2", "m2"))[:2]
        await harness.kill("m2", part=Part.WORKER)
        await harness.wait_log("m2", "worker left")
        parked = [asyncio.create_task(sender.send(partition=shut))]
        await wait_parked(harness, "m2", 1)
        parked += [asyncio.create_task(sender.send(partition=shut)) for _ in range(PARKED_MAX - 1)]
        await wait_parked(harness, "m2", PARKED_MAX)
        more = {asyncio.create_task(sender.send(partition=shut)) for _ in range(20)}
        refused, waiting = await asyncio.wait(more, timeout=1.0)
        # One parked message at a time is sent to probe the owner, which frees one slot.
        assert len(waiting) <= 1
        parked += waiting
        assert outcomes([each.result() for each in refused]) == {(Outcome.REFUSED, "PARKING_FULL")}
        assert await harness.metric("m2", "parti_limits_hit_total") >= len(refused)
        # another partition has room
        parked.append(asyncio.create_task(sender.send(partition=other)))
        await asyncio.to_thread(harness.cluster.start_ended)
        assert outcomes(await asyncio.gather(*parked)) == {(Outcome.ACKNOWLEDGED, "OK")}
        harness.judge()


async def test_a_deadline_passes_while_parked(tmp_path: Path) -> None:
    arguments = ("--worker-grace-ms", "30000")
    async with running_cluster(tmp_path, 2, arguments=arguments) as harness:
        senders = await harness.senders_everywhere()
        shut = (await harness.owned("m2", "m1"))[0]
        await harness.kill("m2", part=Part.WORKER)
        await harness.wait_log("m2", "worker left")
        for sender in senders:  # from another member, and at the owner itself
            waited = await asyncio.gather(
                *(sender.send(partition=shut, timeout_s=SHORT_S) for _ in range(5))
            )
            assert {each.reason for each in waited} == {"DEADLINE_EXCEEDED"}
            # One at a time is sent to probe the owner; its deadline may expire in transit.
            assert sum(each.outcome is Outcome.REFUSED for each in waited) >= len(waited) - 1
        assert harness.executions_count() == 0
        assert (await harness.status("m1")).parked_messages == 0
        await asyncio.to_thread(harness.cluster.start_ended)
        assert (await senders[0].send(partition=shut)).outcome is Outcome.ACKNOWLEDGED
        harness.judge()


async def test_a_deadline_passes_at_the_gate_and_in_the_worker(tmp_path: Path) -> None:
    """The worker has 2 credits per partition: one message runs, one is queued, the rest wait."""
    limits = (CREDITS, PARTITION_CREDITS)
    async with running_cluster(tmp_path, 2, worker_limits=limits) as harness:
        near, far = await harness.sender("m2"), await harness.sender("m1")
        slow = (await harness.owned("m2", "m1"))[0]
        running = asyncio.create_task(near.send(partition=slow, order="sleep 2500"))
        name = f"{near.name}:1"
        await eventually(lambda: has_begun(harness, name), "the slow message runs")
        ran_out = asyncio.create_task(near.send(partition=slow, timeout_s=3 * SHORT_S))
        await wait_admitted(harness, "m2", 2)
        at_gate = [
            asyncio.create_task(near.send(partition=slow, timeout_s=SHORT_S)) for _ in range(5)
        ]
        from_afar = [
            asyncio.create_task(far.send(partition=slow, timeout_s=SHORT_S)) for _ in range(5)
        ]
        # The worker and the gate refuse waiting messages just before their deadline. On a busy
        # machine, an origin in another process may learn that too late.
        assert (await ran_out).reason == "DEADLINE_EXCEEDED"
        assert outcomes(await asyncio.gather(*at_gate)) == {(Outcome.REFUSED, "DEADLINE_EXCEEDED")}
        assert outcomes(await asyncio.gather(*from_afar)) <= {
            (Outcome.REFUSED, "DEADLINE_EXCEEDED"),
            (Outcome.UNKNOWN, "DEADLINE_EXCEEDED"),
        }
        assert (await running).outcome is Outcome.ACKNOWLEDGED
        assert (await far.send(partition=slow)).outcome is Outcome.ACKNOWLEDGED
        assert harness.executions_count() == 2, "an expired message was executed"
        harness.judge()


async def test_a_backlog_for_a_hanging_partition_delays_no_other(tmp_path: Path) -> None:
    async with running_cluster(tmp_path, 1) as harness:
        sender = await harness.sender("m1")
        filling = [
            asyncio.create_task(sender.send(partition=0, order="hang", timeout_s=3))
            for _ in range(BACKLOG)
        ]
        await wait_parked(harness, "m1", BACKLOG - WINDOW)
        assert (await sender.send(partition=1)).outcome is Outcome.ACKNOWLEDGED
        assert not filling[-1].done()
        filled = await asyncio.gather(*filling)
        assert {each.reason for each in filled} == {"DEADLINE_EXCEEDED"}
        ran = {each.message for each in read_executions(harness.notes) if each.partition == 0}
        unknown = {each.message for each in filled if each.outcome is Outcome.UNKNOWN}
        assert ran <= unknown
        assert (await sender.send(partition=1)).outcome is Outcome.ACKNOWLEDGED
        harness.judge()


def has_begun(harness: Harness, message: str) -> bool:
    return any(each.message == message for each in read_executions(harness.notes))


async def wait_admitted(harness: Harness, member: str, count: int) -> None:
    async def admitted() -> bool:
        return await harness.metric(member, "parti_gate_admitted_total") >= count

    await eventually(admitted, f"the worker of {member} has {count} messages", timeout_s=10)
