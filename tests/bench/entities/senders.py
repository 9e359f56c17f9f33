"""The application of `tells.py`.

python -m tests.bench.entities.senders URL
"""

from __future__ import annotations

import asyncio
import sys

import parti
from tests.bench.entities.workers import Counter

RUNS = [0]  # of tells in this process, including failed ones
RETRYING = [False]  # whether a failing tell is retried soon


class Node(parti.Entity):
    count: int = 0

    async def send(self, receivers: list[str]) -> None:
        for key in receivers:
            self.tell(Node.receive, key)

    async def receive(self) -> None:
        self.count += 1
        RUNS[0] += 1

    async def pass_on(self, left: int) -> None:
        await self.receive()
        if left:
            self.tell(Node.pass_on, f"link{left % 8}", left - 1)

    async def block(self, receiver: str, behind: int) -> None:
        self.tell(Node.pause, receiver)
        await self.send([receiver] * behind)

    async def pause(self) -> None:
        RUNS[0] += 1
        raise parti.RetryAfter(0.005 if RETRYING[0] else 86_400)

    @parti.shared
    async def retry_quickly(self, *, on: bool) -> None:
        RETRYING[0] = on

    @parti.shared
    async def until_runs(self, count: int) -> int:
        """Wait for that many runs in this process, and return their number."""
        while RUNS[0] < count:  # noqa: ASYNC110
            await asyncio.sleep(0.005)
        return RUNS[0]


if __name__ == "__main__":
    parti.EntityWorker(Node, Counter, store=sys.argv[1]).run_forever()
