"""Behaviour common to all sources, with an in-memory one: order, positions, leases, failures."""

import asyncio
import random
from collections.abc import AsyncIterator
from datetime import datetime
from typing import Any

import pytest
from msgspec.structs import replace

import parti
from parti._kv.client import Kv
from parti.feeds import Feed, FeedMessage, Record, SourceError
from parti.feeds._commits import interval_s
from parti.feeds._feed import NAME_CHARS_MAX
from parti.feeds._limits import POSITION_CHARS_MAX
from parti.testing import FakeSidecar
from parti.testing._fake import lease_until
from parti_common.formats.checkpoints import Checkpoint
from parti_proto import app_pb2
from tests.feeds.memory import Memory, Seen, checkpoints, stored
from tests.support.waiting import eventually


@pytest.mark.slow
@pytest.mark.parametrize("concurrency", ["partition", "key"])
async def test_moves_splits_and_a_failing_broker_lose_and_repeat_nothing(concurrency: Any) -> None:
    source, seen, chance = Memory(2, seed=1), Seen(), random.Random(2)

    async def handle(message: parti.Message) -> None:
        await asyncio.sleep(chance.random() / 200 if message.key < b"2" else 0)
        await seen(message)

    async with (
        FakeSidecar(partitions=2) as sidecar,
        parti.Worker(handle, sidecar.address, sources=[source], concurrency=concurrency),
    ):
        await sidecar.wait_started()
        for step in range(40):
            for key in range(10):
                source.add(str(key), 2 * step, 2 * step + 1)
            await seen.wait(step * 10)
            await sidecar.move(step % 2)
            if step in (15, 30):
                await sidecar.split(sidecar.partitions * 2)
        await seen.wait(800)
    assert seen.by_key() == {str(key): list(range(80)) for key in range(10)}
    assert seen.messages[-1].partition == parti.partition_of(seen.messages[-1].key, 8)


async def test_a_generator_handles_a_record_to_its_end(sidecar: FakeSidecar) -> None:
    source, seen = Memory(), Seen()
    source.add("a", 1, 2)

    async def handle(message: parti.Message) -> AsyncIterator[bytes]:
        yield b"dropped"
        await seen(message)

    async with parti.Worker(handle, sidecar.address, sources=[source]):
        await seen.wait(2)
    assert seen.by_key() == {"a": [1, 2]}


async def test_the_position_waits_for_the_first_unfinished_record(sidecar: FakeSidecar) -> None:
    source, seen = Memory(), Seen()
    seen.failing = {"2"}
    source.add("a", 1, 2, 3)
    source.add("b", 4, 5)
    async with parti.Worker(seen, sidecar.address, sources=[source], concurrency="key"):
        await seen.wait(3)
        for _ in range(2):
            await sidecar.move(0)
        await stored(sidecar, lambda one: one.position == "1" and "at 2 fails" in one.error)
        seen.failing.clear()
        await stored(sidecar, lambda one: one.position == "5" and not one.error)
    assert seen.by_key() == {"a": [1, 2, 3], "b": [4, 5]}


@pytest.mark.slow_cases
@pytest.mark.parametrize("concurrency", ["partition", "key"])
async def test_messages_and_records_of_a_key_never_overlap(
    sidecar: FakeSidecar, concurrency: Any
) -> None:
    source, steps = Memory(), []

    async def handle(message: parti.Message) -> None:
        steps.append("in")
        await asyncio.sleep(0.001)
        steps.append("out")

    async with (
        parti.Worker(handle, sidecar.address, sources=[source], concurrency=concurrency),
        parti.Client(sidecar.address) as client,
    ):
        for number in range(50):
            source.add("a", number)
            await client.send(key="a")
        await stored(sidecar, lambda one: one.position == "50")
    assert steps == ["in", "out"] * 100


async def test_a_new_lease_does_not_revive_an_old_epoch(sidecar: FakeSidecar, seen: Seen) -> None:
    source = Memory()
    async with parti.Worker(seen, sidecar.address, sources=[seen.feed(source)]) as worker:
        await stored(sidecar, lambda one: one.epoch)
        runners = worker._attachment.runners
        before = runners.lease_until_ms
        sidecar.set_lease(-1_000)
        await eventually(lambda: runners.lease_until_ms < before, "the lease is over")
        source.add("a", 1, 2)
        await stored(sidecar, lambda one: one.lag == 2)
        assert seen.begun == []
        sidecar._lease_until_ms = None  # as after a freeze: both come in one frame
        cancel = app_pb2.Cancel(partition=0, epoch=sidecar.epoch_of(0))
        sidecar._worker.send(app_pb2.SidecarFrame(lease=lease_until(None), cancel=[cancel]))
        epoch = await sidecar.assign(0)
        await seen.wait(2)
    assert [one.epoch for one in seen.messages] == [epoch, epoch]


async def test_a_handler_that_outlasts_its_epoch_runs_again(
    sidecar: FakeSidecar, seen: Seen
) -> None:
    source = Memory()
    seen.gates["1"] = asyncio.Event()
    source.add("a", 1, 2)
    async with parti.Worker(seen, sidecar.address, sources=[seen.feed(source)]):
        await eventually(lambda: seen.begun, "it has begun")
        sidecar.cut_off(0)
        seen.gates.clear()
        await sidecar.assign(0)
        await seen.wait(2)
    assert (seen.begun, seen.texts) == (["1", "1", "2"], ["1", "2"])


async def test_an_owner_whose_commit_is_refused_stops(sidecar: FakeSidecar, seen: Seen) -> None:
    source = Memory()
    theirs = Checkpoint(9, source_partitions=1)
    async with parti.Client(sidecar.address) as client:
        async with parti.Worker(seen, sidecar.address, sources=[seen.feed(source)]):
            await stored(sidecar, lambda one: one.epoch)
            await client.kv.put("parti/feeds/log/1/0", theirs.encoded())
            source.add("a", 1)
            await stored(sidecar, lambda one: "epoch 9" in one.error)
            source.add("a", 2)
            await client.send(key="a", payload="direct")
        assert [replace(one, error="", stopped="") for one in await checkpoints(client)] == [theirs]
    assert "2" not in seen.begun


async def test_a_commit_with_an_unknown_outcome_repeats_nothing(
    sidecar: FakeSidecar, monkeypatch: pytest.MonkeyPatch
) -> None:
    source, seen, real = Memory(), Seen(), Kv.txn

    async def unanswered(*arguments: Any, **options: Any) -> Any:
        if result := await real(*arguments, **options):
            raise parti.UnknownOutcome("no answer", parti.Reason.DEADLINE_EXCEEDED)
        return result

    monkeypatch.setattr(Kv, "txn", unanswered)
    async with parti.Worker(seen, sidecar.address, sources=[source]):
        for number in range(10):
            source.add("a", number)
            await seen.wait(number + 1)
        await stored(sidecar, lambda one: one.position == "10")
    assert seen.by_key() == {"a": list(range(10))}


@pytest.mark.slow
async def test_the_commits_of_a_handover_share_transactions() -> None:
    source, seen = Memory(128), Seen()
    async with FakeSidecar(partitions=128) as sidecar, parti.Client(sidecar.address) as client:
        for partition in range(128):
            source.add("", 1, partition=partition)
        async with parti.Worker(seen, sidecar.address, sources=[source]):
            await seen.wait(128)
        assert [one.position for one in await checkpoints(client)] == ["1"] * 128
        assert len({one.entry.revision async for one in client.kv.range()}) < 64


@pytest.mark.parametrize("pods", [1, 3, 50, 100, 400])
def test_the_commits_of_a_cluster_do_not_grow_with_its_pods(pods: int) -> None:
    assert pods / interval_s(1, 1 / pods) <= 200


async def test_a_record_that_always_fails_holds_up_records_only(
    sidecar: FakeSidecar, seen: Seen
) -> None:
    source = Memory()
    seen.failing = {"0"}
    source.add("a", *range(100))
    async with (
        parti.Worker(seen, sidecar.address, sources=[seen.feed(source)], partition_credits=10),
        parti.Client(sidecar.address) as client,
    ):
        await stored(sidecar, lambda one: one.lag == 100 and "not this one" in one.error)
        await client.send(key="a", payload="direct")
    assert (seen.texts, source.given) == (["direct"], 10)


@pytest.mark.parametrize("part", ["payload", "key", "headers"])
async def test_reading_ahead_is_bounded_in_bytes(sidecar: FakeSidecar, part: str) -> None:
    source, seen = Memory(), Seen()
    seen.failing = {"0"}
    source.add("a", 0)
    large = {"data": "x" * 600_000} if part == "headers" else b"x" * 600_000
    parts: dict[str, Any] = {"key": b"a", "payload": b"", part: large}
    source.logs[0] += [Record(str(number), **parts) for number in range(2, 7)]
    async with parti.Worker(seen, sidecar.address, sources=[source]):
        await stored(sidecar, lambda one: one.lag == 6)
    assert source.given == 3


async def test_a_feed_continues_only_after_the_dead_letter_is_stored(sidecar: FakeSidecar) -> None:
    source, seen, calls = Memory(), Seen(), []
    seen.failing = {"1"}
    source.add("a", 1, 2)

    async def put_aside(message: FeedMessage, error: BaseException) -> None:
        calls.append((message.attempt, type(error), seen.texts))
        if len(calls) == 1:
            raise asyncio.CancelledError

    feed = Feed(source, dead_letters=put_aside, attempts=2)
    async with parti.Worker(seen, sidecar.address, sources=[feed]):
        await stored(sidecar, lambda one: (one.position, one.dead_letters) == ("2", 1))
    assert (seen.begun, calls) == (["1", "1", "2"], [(2, ValueError, [])] * 2)


async def test_a_plain_handler_may_give_a_record_back(sidecar: FakeSidecar) -> None:
    source, attempts = Memory(), []
    source.add("a", 1)

    def handle(message: Any) -> None:
        attempts.append(message.attempt)
        if len(attempts) < 3:
            raise parti.GiveBack("busy")

    async with parti.Worker(handle, sidecar.address, sources=[source]):
        await stored(sidecar, lambda one: one.position == "1")
    assert attempts == [1, 1, 1]


async def test_a_gap_is_counted_or_stops_the_partition(sidecar: FakeSidecar) -> None:
    source, seen = Memory(), Seen()
    source.add("a", 1, 2, 3)
    source.deleted = 2
    feeds = [Feed(source, on_gap="report"), Feed(source, name="default")]
    async with parti.Worker(seen, sidecar.address, sources=feeds):
        await stored(sidecar, lambda one: (one.position, one.gaps) == ("3", 1))
        await stored(sidecar, lambda one: "records are gone" in one.error)
    assert seen.texts == ["3"]


async def test_a_key_in_the_wrong_partition_stops_that_partition() -> None:
    source, seen = Memory(2), Seen()
    source.add("a", "stray", partition=1 - source.partition_of("a"))
    source.add("a", "right")
    async with (
        FakeSidecar(partitions=2) as sidecar,
        parti.Worker(seen, sidecar.address, sources=[source]),
    ):
        await stored(sidecar, lambda one: "another hash" in one.error)
        await seen.wait(1)
    assert seen.texts == ["right"]


async def test_freely_placed_keys_run_once_and_in_order_across_a_split() -> None:
    source, seen, keys = Memory(2), Seen(), "abcdefgh"
    feed = Feed(source, free_placement=True)
    async with (
        FakeSidecar(partitions=2) as sidecar,
        parti.Worker(seen, sidecar.address, sources=[feed]),
    ):
        for number in range(4):
            for key in keys:
                source.add(key, number, partition=number % 2)
            await seen.wait(len(keys) * (number + 1))
            if number == 1:
                await sidecar.split(8)
    assert seen.by_key() == {key: [0, 1, 2, 3] for key in keys}
    assert all(one.partition % 2 == int(one.payload) % 2 for one in seen.messages)
    assert feed.separate_keys


async def test_a_record_without_a_key_runs_in_one_partition() -> None:
    source, seen = Memory(), Seen()
    source.add("", 1)
    async with FakeSidecar(partitions=4) as sidecar:
        async with parti.Worker(seen, sidecar.address, sources=[source]):
            await eventually(lambda: source.given == 4 and seen.texts, "all have read it")
        assert seen.texts == ["1"]
        async with parti.Worker(seen, sidecar.address, sources=[Memory(2)]):
            await stored(sidecar, lambda one: "had 1 partitions and has 2" in one.error)


async def test_another_number_of_partitions_is_refused_at_start(sidecar: FakeSidecar) -> None:
    worker = parti.Worker(Seen(), sidecar.address, sources=[Memory(3)])
    with pytest.raises(SourceError, match="log has 3 partitions and the cluster 1"):
        await worker.run()
    assert worker.counts.attaches == 0


class Late(Memory):
    failure: Exception | None = ConnectionError()

    async def open(self) -> None:
        if self.failure:
            raise self.failure


async def test_a_broker_that_becomes_reachable_after_a_move_is_read(sidecar: FakeSidecar) -> None:
    source, seen = Late(), Seen()
    source.add("a", 1)
    async with (
        parti.Worker(seen, sidecar.address, sources=[source]),
        parti.Client(sidecar.address) as client,
    ):
        await client.send(key="a", payload="direct")
        await sidecar.move(0)
        source.failure = None
        await seen.wait(2)


async def test_an_unreachable_broker_is_reported_without_changing_the_start_position(
    sidecar: FakeSidecar,
) -> None:
    source, seen = Late(), Seen()
    source.add("a", 1)
    async with parti.Worker(seen, sidecar.address, sources=[Feed(source, start="new")]):
        await stored(sidecar, lambda one: one.error == "not connected: ConnectionError")
        source.failure = None
        await stored(sidecar, lambda one: one.position == "1" and not one.error)
    source.failure = PermissionError()
    for key in "abcdefgh":
        source.add(key, 2)
    async with parti.Worker(seen, sidecar.address, sources=[source]):
        await stored(sidecar, lambda one: one.position == "1" and "Permission" in one.error)
        await sidecar.split(2)
        await stored(sidecar, lambda one: not one.epoch)
        source.failure = None
        await seen.wait(8)
    assert seen.texts == ["2"] * 8


async def test_a_handler_that_hangs_counts_as_stalled(
    sidecar: FakeSidecar, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("parti.feeds._limits.STUCK_POLLS", 2)
    source, seen = Memory(), Seen()
    seen.gates["2"] = asyncio.Event()
    source.add("a", 1, 2)
    async with parti.Worker(seen, sidecar.address, sources=[source]):
        await stored(sidecar, lambda one: one.error == "the record at 2 is still not done")
        seen.gates["2"].set()
        await stored(sidecar, lambda one: one.position == "2" and not one.error)


async def test_a_worker_stops_while_its_source_is_opening(
    sidecar: FakeSidecar, monkeypatch: pytest.MonkeyPatch
) -> None:
    steps = []

    class Hanging(Memory):
        async def open(self) -> None:
            steps.append("open")
            await asyncio.Event().wait()

        async def close(self) -> None:
            steps.append("close")

    monkeypatch.setattr("parti.feeds._limits.CALL_S_MAX", 3_600)
    async with parti.Worker(Seen(), sidecar.address, sources=[Hanging()], drain_timeout=3_600):
        await eventually(lambda: steps, "it is opening")
    assert steps == ["open", "close"]


async def test_a_source_error_after_the_start_stops_the_worker(sidecar: FakeSidecar) -> None:
    source = Late()
    running = asyncio.ensure_future(parti.Worker(Seen(), sidecar.address, sources=[source]).run())
    await sidecar.wait_started()
    source.failure = SourceError("no such stream")
    with pytest.raises(SourceError, match="no such stream"):
        await running


@pytest.mark.parametrize(
    ("settings", "words"),
    [
        ({"name": "a/b"}, "no slash"),
        ({"start": "last"}, "first, new or a datetime"),
        ({"start": datetime.fromisoformat("2026-01-01")}, "time zone"),
        ({"attempts": 0}, "at least 1"),
        ({"on_gap": "skip"}, "report or stop"),
        ({"dead_letters": "dead"}, "give a function"),
        ({"dead_letters": print}, "async def"),
        ({"positions": print}, "async def"),
        ({"name": "other", "positions": asyncio.sleep}, 'concurrency="partition"'),
        ({}, "same name"),
    ],
)
def test_wrong_settings_are_named(settings: dict[str, Any], words: str) -> None:
    with pytest.raises((TypeError, ValueError), match=words):
        parti.Worker(Seen(), sources=[Memory(), Feed(Memory(), **settings)], concurrency="key")


def test_the_name_of_a_feed_has_a_limit() -> None:
    assert Feed(Memory(), name="n" * NAME_CHARS_MAX).name == "n" * NAME_CHARS_MAX
    with pytest.raises(ValueError, match=f"1 to {NAME_CHARS_MAX}"):
        Feed(Memory(), name="n" * (NAME_CHARS_MAX + 1))


async def test_a_position_has_a_limit(sidecar: FakeSidecar) -> None:
    source, seen = Memory(), Seen()
    longest = "1".zfill(POSITION_CHARS_MAX)
    source.logs[0] += [Record(longest, b"a", b"1"), Record(f"{longest}2", b"a", b"2")]
    async with parti.Worker(seen, sidecar.address, sources=[source]):
        words = f"up to {POSITION_CHARS_MAX} characters"
        await stored(sidecar, lambda one: one.position == longest and words in one.error)
    assert seen.by_key() == {"a": [1]}
