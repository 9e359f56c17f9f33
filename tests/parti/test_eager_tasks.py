"""parti in a loop whose application has chosen `asyncio.eager_task_factory`."""

import asyncio

import pytest
import uvloop

import parti
from parti.entities.testing import Sandbox
from parti.testing import FakeSidecar
from parti_common import tasks

LOOPS = pytest.mark.parametrize("loop", [asyncio.new_event_loop, uvloop.new_event_loop])


class Journal(parti.Entity):
    lines: list[int] = []  # noqa: RUF012

    async def write(self, line: int) -> list[int]:
        self.lines.append(line)
        return self.lines


class Waiting:
    """An awaitable that is neither a coroutine nor a future."""

    def __init__(self, work):
        self._work = work

    def __await__(self):
        return self._work.__await__()


def run_eagerly(main, loop):
    def factory(loop, work, *, eager_start=None, **more):  # uvloop passes None by default
        return asyncio.Task(work, loop=loop, eager_start=eager_start is not False, **more)

    with asyncio.Runner(loop_factory=loop) as runner:
        runner.get_loop().set_task_factory(factory)
        return runner.run(main)


@LOOPS
@pytest.mark.parametrize(
    "start",
    [
        tasks.start_task,
        tasks.as_future,
        lambda work: tasks.as_future(Waiting(work)),
        tasks.gather,
        tasks.shield,
    ],
)
def test_a_task_of_parti_starts_later(start, loop):
    events = []

    async def work():
        events.append("ran")

    async def main():
        started = start(work())
        events.append("returned")
        await started

    run_eagerly(main(), loop)
    assert events == ["returned", "ran"]


@pytest.mark.slow
@LOOPS
def test_calls_keep_their_order_and_the_applications_tasks_stay_eager(loop):
    async def main():
        async with Sandbox(Journal) as sandbox:
            journal = sandbox.entity(Journal, "a")
            replies = await asyncio.gather(*map(journal.write, range(6)))
            assert max(replies, key=len) == [*range(6)]
            assert asyncio.create_task(nothing()).done()

    async def nothing():
        pass

    run_eagerly(main(), loop)


@pytest.mark.slow
@LOOPS
def test_a_worker_serves_and_moves_its_partitions(loop):
    seen = []

    async def handle(message):
        seen.append(int(message.payload))

    async def main():
        async with (
            FakeSidecar(partitions=1) as sidecar,
            parti.Worker(handle, sidecar.address),
            parti.Client(sidecar.address) as client,
        ):
            for first in (0, 6):
                numbers = range(first, first + 6)
                await asyncio.gather(*(client.send(key="a", payload=str(n)) for n in numbers))
                await sidecar.move(0)

    run_eagerly(main(), loop)
    assert seen == [*range(12)]
