"""How often each step of the soak runs, and the loop that runs it."""

import asyncio
import math
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from random import Random
from typing import Final

from tests.bench.soak.clusters import PYTHON
from tests.bench.soak.events import Events
from tests.bench.soak.records import Failure, Recorder, Work
from tests.bench.soak.traffic import Traffic

Step = Callable[[int], Awaitable[None]]

ROUND_S_MAX: Final = 120
OPEN_ROUNDS_MAX: Final = 32  # of one step; further ones are skipped, and count as not succeeded


def rounds_per_hour(cluster: str, traffic: Traffic, events: Events) -> dict[Step, int]:
    """Return a cluster's steps. Rare events have the counts of a week."""
    everywhere = {
        traffic.small_call: 3_600,
        traffic.large_call: 1_200,
        traffic.new_key: 1_800,
        traffic.viewer: 1_800,
        traffic.failing_call: 900,
        traffic.hang_up: 900,
        events.poll: 1_000,
        events.scrape: 120,
        events.move: 120,
        events.restart: 20,
        events.cut: 20,
        events.backup: 7,
        events.renewal: 1,
    }
    # These cost the most CPU, and a sidecar treats them alike whatever its worker is.
    costly = {
        traffic.viewer: 10_000,
        events.poll: 10_000,
        events.sender: 100,
        events.store_writes: 1_800,
    }
    return everywhere | costly if cluster == PYTHON else everywhere


@dataclass(frozen=True)
class Schedule:
    recorder: Recorder
    seconds: float

    async def repeat(self, cluster: str, step: Step, per_hour: int) -> None:
        """Start a step's rounds at even intervals, and record their outcomes."""
        work = Work(cluster, step.__name__, math.ceil(per_hour * self.seconds / 3_600))
        offset = Random(f"{cluster} {work.step}").uniform(0.1, 0.6)  # keeps the steps apart
        rounds: set[asyncio.Task[None]] = set()
        async with asyncio.TaskGroup() as group:
            for number in range(work.planned):
                due_s = (number + offset) * self.seconds / work.planned
                await asyncio.sleep(due_s - self.recorder.now_s())
                if len(rounds) < OPEN_ROUNDS_MAX:
                    rounds.add(task := group.create_task(self._round(step, number, work)))
                    task.add_done_callback(rounds.discard)
        self.recorder.add(work)

    async def _round(self, step: Step, number: int, work: Work) -> None:
        from_s = self.recorder.now_s()
        try:
            async with asyncio.timeout(ROUND_S_MAX):
                await step(number)
        except Exception as error:  # noqa: BLE001 - the verdict judges it, and the run goes on
            times, is_wrong = (from_s, self.recorder.now_s()), isinstance(error, AssertionError)
            self.recorder.add(Failure(work.cluster, work.step, *times, repr(error)[:500], is_wrong))
        else:
            work.succeeded += 1
