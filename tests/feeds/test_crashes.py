"""A record that kills its worker is counted, delayed and finally stored as a dead letter."""

import asyncio
import signal
import sys
from subprocess import PIPE, run

import pytest

import parti
from parti.feeds import Feed, FeedMessage
from parti.feeds import _limits as limits
from parti.feeds._crashes import CrashGuard, backoff_s, inherited
from parti.testing import FakeSidecar
from parti_common.formats.checkpoints import Checkpoint, Slot
from tests.feeds.memory import Memory, Seen, checkpoints, stored
from tests.support.waiting import eventually

WORKER_KILLED_BY_RECORD_2 = """
import asyncio, os, signal, sys
import parti
from parti.feeds import Feed, Record, Source, _limits

class Three(Source):
    name, partitions = "three", 1

    async def read(self, partition, after):
        for number in range(int(after or 0) + 1, 4):
            yield Record(str(number), b"a", b"")
        await asyncio.Event().wait()

async def handle(message):
    print(message.position, flush=True)
    if message.position == "2":
        os.kill(os.getpid(), signal.SIGKILL)
    if message.position == "3":
        os._exit(0)

async def put_aside(message, error):
    print(f"dead:{message.position}:{type(error).__name__}", flush=True)

_limits.CRASH_BACKOFF = _limits.Schedule(0, 0)
parti.Worker(handle, sys.argv[1], sources=[Feed(Three(), dead_letters=put_aside)]).run_forever()
"""


async def store_crashed(sidecar: FakeSidecar, slot: Slot, suspect_runs: int) -> None:
    """Store the checkpoint of an owner that exited while it ran the record at position 1."""
    checkpoint = Checkpoint(
        sidecar.epoch_of(slot.partition) or 1,
        source_partitions=slot.partitions,
        active=True,
        crashes=suspect_runs + 1,
        suspect="1",
        suspect_runs=suspect_runs,
    )
    async with parti.Client(sidecar.address) as client:
        await client.kv.put(slot.key, checkpoint.encoded())


@pytest.mark.slow
async def test_a_record_that_kills_its_workers_becomes_a_dead_letter(sidecar: FakeSidecar) -> None:
    command = [sys.executable, "-c", WORKER_KILLED_BY_RECORD_2, sidecar.address]
    exits = [await asyncio.to_thread(run, command, stdout=PIPE, timeout=60) for _ in range(5)]
    assert [one.returncode for one in exits] == [-signal.SIGKILL] * 4 + [0]
    assert [one.stdout.split() for one in exits[2:]] == [
        [b"2"],
        [b"2"],
        [b"dead:2:WorkerCrashedError", b"3"],
    ]


@pytest.mark.slow
async def test_without_dead_letters_the_record_waits_and_counts_as_stalled(
    sidecar: FakeSidecar,
) -> None:
    source, seen = Memory(), Seen()
    source.add("a", 1, 2)
    await store_crashed(sidecar, Slot("log", 1, 0), suspect_runs=9)
    async with (
        parti.Worker(seen, sidecar.address, sources=[source]),
        parti.Client(sidecar.address) as client,
    ):
        await stored(sidecar, lambda one: "9 workers" in one.error and one.lag == 2)
        epoch = await sidecar.move(0)
        await stored(sidecar, lambda one: one.epoch == epoch and "9 workers" in one.error)
        await client.send(key="a", payload="direct")
    assert seen.begun == ["direct"]


@pytest.mark.slow
async def test_suspects_of_two_partitions_run_one_after_the_other(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(limits, "CRASH_BACKOFF", limits.Schedule(0, 0))
    source, seen = Memory(2), Seen()
    seen.gates["1"] = asyncio.Event()
    async with FakeSidecar(partitions=2) as sidecar, parti.Client(sidecar.address) as client:
        for partition in range(2):
            source.add("", 1, partition=partition)
            await store_crashed(sidecar, Slot("log", 2, partition), suspect_runs=1)

        async def both_were_polled() -> bool:
            found = await checkpoints(client)
            return bool(seen.begun) and all(one.error and one.lag == 1 for one in found)

        async with parti.Worker(seen, sidecar.address, sources=[source]):
            await eventually(both_were_polled, "both partitions have read their suspect")
            assert sorted(one.suspect_runs for one in await checkpoints(client)) == [1, 2]
            assert seen.begun == ["1"]
            seen.gates["1"].set()
            await seen.wait(2)
            await stored(sidecar, lambda one: not (one.crashes or one.suspect or one.error))


async def test_a_failing_record_after_a_crash_does_not_hold_up_other_keys(
    sidecar: FakeSidecar,
) -> None:
    source, seen, dead = Memory(), Seen(), []
    seen.failing = {"1"}
    source.add("a", 1)
    source.add("b", 2)

    async def put_aside(message: FeedMessage, _error: BaseException) -> None:
        dead.append(message)

    await store_crashed(sidecar, Slot("log", 1, 0), suspect_runs=0)
    feed = Feed(source, dead_letters=put_aside, attempts=1_000)
    async with parti.Worker(seen, sidecar.address, sources=[feed], concurrency="key"):
        await seen.wait(1)
    assert (seen.texts, dead) == (["2"], [])
    await stored(sidecar, lambda one: not one.active and not one.suspect_runs)


def test_only_an_owner_without_a_final_commit_counts_as_a_crash() -> None:
    assert inherited(Checkpoint(1, active=True, crashes=1), 2).crashes == 2
    assert inherited(Checkpoint(1), 2).crashes == 0
    assert inherited(Checkpoint(2, active=True), 2).crashes == 0
    assert inherited(Checkpoint(1, active=True, crashes=5, wanted="new"), 2).crashes == 0


def test_the_counters_are_not_reset_while_a_suspect_runs() -> None:
    guard = CrashGuard(Checkpoint(2, crashes=1))
    guard.starting("7")
    for _ in range(3):
        guard.polled(failing=False, advancing=True)
    assert guard.added_to(Checkpoint(2)).suspect_runs == 1


def test_isolation_ends_after_two_polls_without_an_error_even_with_a_backlog() -> None:
    guard = CrashGuard(Checkpoint(2, crashes=2))
    guard.starting("7")
    isolating = []
    for failing in (True, True, False, False):
        guard.polled(failing=failing, advancing=True)
        isolating.append(guard.isolating)
    assert isolating == [True, True, True, False]


def test_the_backoff_grows_up_to_its_limit() -> None:
    assert [backoff_s(crashes) for crashes in (1, 2, 3, 10_000)] == [1, 4, 16, 900]
