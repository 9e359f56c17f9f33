"""Each way in which calls can end. An ending makes TIMES calls of 100 KB with each caller."""

import asyncio
import itertools
from contextlib import asynccontextmanager

from parti_cli.dev.cluster import Part
from parti_shard.keys import partition_of
from tests.process.garbage.callers import FAILURES, Call
from tests.process.garbage.rig import PARTITIONS, TIMES
from tests.process.harness import WAIT_S
from tests.support.waiting import eventually

TEXT_BYTES = 100_000
BRIEF_S = 0.25
_NUMBERS = itertools.count()


def _new_key(partition):
    keys = (f"k{number}" for number in _NUMBERS)
    return next(key for key in keys if partition_of(key.encode(), PARTITIONS) == partition)


def _start(rig, callers, order, timeout_s=2 * WAIT_S, key=""):
    async def is_served(caller, number):
        call = Call(key or _new_key(number % PARTITIONS), order.ljust(TEXT_BYTES, "."), timeout_s)
        try:
            return await caller(rig, call)
        except (*FAILURES, asyncio.CancelledError):
            return False

    return [asyncio.create_task(is_served(each, n)) for each in callers for n in range(TIMES)]


@asynccontextmanager
async def _holding(rig, callers, *, handlers=1, **options):
    """Yield calls that the applications hold, once so many handlers run for each call."""
    folder = rig.notes / f"hold{next(_NUMBERS)}"
    folder.mkdir()
    calls, worker = _start(rig, callers, folder.name, **options), rig.cluster.member("m2").worker
    try:
        await eventually(lambda: len([*folder.iterdir()]) >= handlers * len(calls), "all calls run")
        yield calls
    finally:
        folder.with_suffix(".released").touch()
        await asyncio.gather(*calls)
    if rig.cluster.member("m2").worker == worker:
        await eventually(lambda: not any(folder.iterdir()), "all handlers have ended")


async def success(rig, *callers):
    assert all(await asyncio.gather(*_start(rig, callers, "echo")))


async def failure(rig, *callers):
    assert not any(await asyncio.gather(*_start(rig, callers, "fail")))


async def timeout(rig, *callers):
    async with _holding(rig, callers, handlers=0, timeout_s=BRIEF_S) as calls:
        assert not any(await asyncio.gather(*calls))


async def shedding(rig, *callers):
    """All calls have one key, so that they wait behind the first."""
    async with _holding(rig, callers, handlers=0, timeout_s=BRIEF_S, key=_new_key(0)) as calls:
        assert not any(await asyncio.gather(*calls))


async def hang_up(rig, *callers):
    async with _holding(rig, callers) as calls:
        for call in calls:
            call.cancel()
        assert not any(await asyncio.gather(*calls))


async def tell_and_reminder(rig, *callers):
    async with _holding(rig, callers, handlers=2) as calls:
        assert all(await asyncio.gather(*calls))


async def move(rig, *callers):
    """The members exchange their partitions."""
    async with _holding(rig, callers):
        rig.owners = ["m2" if name == "m1" else "m1" for name in rig.owners]
        await rig.move_to_owners(until_served=False)
    await rig.move_to_owners()


async def lost_application(rig, *callers):
    await _kill(rig, callers, Part.WORKER)


async def lost_sidecar(rig, *callers):
    await _kill(rig, callers, Part.SIDECAR)


async def _kill(rig, callers, part):
    async def serves_again():
        is_attached = (await rig.status("m2")).worker_attached
        return is_attached and all(await asyncio.gather(*_start(rig, callers[:1], "echo")))

    async with _holding(rig, callers) as calls:
        if part is Part.SIDECAR:  # otherwise a slow restart means more attempts to attach
            rig.cluster.pause("m2", Part.HOST if rig.cluster.member("m2").host else Part.WORKER)
        await rig.kill("m2", part=part)
        await asyncio.to_thread(rig.cluster.start_ended)
        rig.cluster.resume("m2")
    assert any(call.result() for call in calls)
    await eventually(serves_again, "m2 serves again")
    await rig.move_to_owners()


ENDINGS = (success, failure, timeout, shedding, hang_up)
LOSSES = (move, lost_application, lost_sidecar)
