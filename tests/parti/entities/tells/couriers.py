"""The application of `generator.py`. It also runs with the SDK of the last release.

python -m tests.parti.entities.tells.couriers URL
"""

from __future__ import annotations

import asyncio
import random
import sys
import time
from collections import Counter

import parti

PAUSE_S = 0.05
SKEW_S_MAX = 1.5  # more than the overlap of polls
RUNS = Counter[tuple[str, str, int]]()  # in this process


async def outcome(receiver: str, sender: str, number: int, fault: str) -> str:
    """Return how this run of a letter fails, or "". Most faults end after a few runs."""
    RUNS[receiver, sender, number] += 1
    if fault == "slow":
        await asyncio.sleep(0.005)
        return ""
    runs_max = {"stuck": sys.maxsize, "pause": 3}.get(fault, 1)
    return fault if RUNS[receiver, sender, number] <= runs_max else ""


class Log(parti.Entity):
    got: dict[str, list[int]] = {}

    async def send(self, letters: list[tuple[str, int, str]]) -> None:
        """Send each letter to its receiver. One without a receiver becomes a reminder."""
        for to, number, fault in letters:
            if to:
                self.tell(Log.receive, to, self.key, number, fault)
            else:
                self.remind(Log.receive, "", number, fault, after=0.1, name=str(number))

    async def receive(self, sender: str, number: int, fault: str) -> None:
        self.got.setdefault(sender, []).append(number)
        match await outcome(self.key, sender, number, fault):
            case "pause":
                raise parti.RetryAfter(PAUSE_S)
            case "declined":
                raise parti.EntityError
            case "error" | "stuck":
                raise ConnectionError

    @parti.shared
    async def read(self) -> dict[str, list[int]]:
        return self.got


if __name__ == "__main__":
    skew_s = random.uniform(-SKEW_S_MAX, SKEW_S_MAX)
    parti.EntityWorker(Log, store=sys.argv[1], clock=lambda: time.time() + skew_s).run_forever()
