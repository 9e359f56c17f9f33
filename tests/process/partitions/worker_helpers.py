"""Wait until a worker has begun a message."""

import asyncio

from tests.process.harness import Harness
from tests.process.history import Sent
from tests.process.load import Sender
from tests.process.recorder import read_executions
from tests.support.waiting import eventually


async def begun(
    harness: Harness, sender: Sender, partition: int, order: str, timeout_s: float
) -> asyncio.Task[Sent]:
    """Send a message and wait until it is inside the handler; return the sending task."""
    number = len(sender.sent) + 1
    task = asyncio.create_task(sender.send(partition=partition, order=order, timeout_s=timeout_s))
    name = f"{sender.name}:{number}"
    await eventually(
        lambda: any(each.message == name for each in read_executions(harness.notes)),
        f"{name} is inside a handler",
    )
    return task
