"""Check that a cluster serves and has its voters after a crash."""

import asyncio
import time

from tests.process.harness import WAIT_S, Harness
from tests.process.history import Outcome
from tests.process.load import PARTITIONS

LOST_REASONS = {"CONNECTION_LOST", "OWNER_LOST", "WORKER_LOST"}


async def wait_for_voters(harness: Harness, asked: str, count: int) -> None:
    """Wait for `count` voters; the leader promotes new members one at a time."""
    deadline = time.monotonic() + WAIT_S
    while True:
        members = await harness.members(asked)
        voters = [name for name, each in members.items() if each.role == "voter"]
        if len(voters) >= count:
            return
        assert time.monotonic() < deadline, f"only {voters} vote"
        await asyncio.sleep(0.05)


async def send_to_all(harness: Harness, member: str) -> None:
    """Assert that every partition answers through this member."""
    sender = await harness.sender(member)
    sent = await asyncio.gather(
        *(sender.send(partition=number, timeout_s=20) for number in range(PARTITIONS))
    )
    assert {each.outcome for each in sent} == {Outcome.ACKNOWLEDGED}, sent
