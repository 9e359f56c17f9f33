"""A member cut off from the others: strict mode refuses, available mode serves for a while."""

import asyncio
import time
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

import pytest

from tests.process.harness import Harness, running_cluster
from tests.process.history import Outcome
from tests.process.load import Sender

pytestmark = [pytest.mark.process, pytest.mark.timeout(120)]

TTL_S = 2.0
AVAILABLE_FOR_S = 2.0
SLACK_S = 0.7  # the machine is shared with other tests


@dataclass(frozen=True, slots=True)
class Cut:
    """How long a cut-off member served, and then refused, messages for its own partitions."""

    served_until_s: float  # since the others were frozen
    refused_until_s: float


async def cut_off(harness: Harness, sender: Sender, own: Sequence[int], give_up_s: float) -> Cut:
    """Freeze the other members and send messages until they have been refused for a second.

    On a busy machine a message may be in transit when its deadline expires; it is ignored.
    """
    for name in harness.cluster.running()[1:]:
        harness.pause(name)
    begun = time.monotonic()
    served_s = refused_s = 0.0
    number = 0
    while refused_s < served_s + 1.0:
        number += 1
        at_s = time.monotonic() - begun
        assert at_s < give_up_s, "served for too long"
        sent = await sender.send(partition=own[number % len(own)], timeout_s=0.2)
        if sent.outcome is Outcome.ACKNOWLEDGED:
            served_s = at_s
        else:
            assert sent.reason == "DEADLINE_EXCEEDED"
            if sent.outcome is Outcome.REFUSED:  # otherwise it expired in transit
                refused_s = at_s
        await asyncio.sleep(0.01)
    for name in harness.cluster.running()[1:]:
        harness.resume(name)
    return Cut(served_s, refused_s)


async def test_strict_refuses_when_the_lease_is_over(tmp_path: Path) -> None:
    async with running_cluster(tmp_path, 3) as harness:
        sender = await harness.sender("m1")
        cut = await cut_off(harness, sender, await harness.owned("m1", "m1"), 10)
        assert 0.5 < cut.served_until_s < TTL_S
        assert await harness.metric("m1", "parti_gate_overtime_admitted_total") == 0
        await serves_again(harness)


async def test_available_keeps_serving_for_its_time_and_counts_it(tmp_path: Path) -> None:
    available = ("--mode", "available", "--available-for-ms", str(int(AVAILABLE_FOR_S * 1000)))
    async with running_cluster(tmp_path, 3, arguments=available) as harness:
        sender = await harness.sender("m1")
        assert (await harness.status("m1")).mode == "available"
        cut = await cut_off(harness, sender, await harness.owned("m1", "m1"), 15)
        assert TTL_S + SLACK_S < cut.served_until_s < TTL_S + AVAILABLE_FOR_S
        assert await harness.metric("m1", "parti_gate_overtime_admitted_total") > 0
        await serves_again(harness)


async def serves_again(harness: Harness) -> None:
    await harness.wait_settled()
    for name in harness.cluster.running():
        sender = await harness.sender(name)
        sent = await asyncio.gather(*(sender.send(partition=number) for number in range(64)))
        assert {each.outcome for each in sent} == {Outcome.ACKNOWLEDGED}
    harness.judge()
