"""A feed that has asked for a position waits for one, and proofs survive a handover."""

import contextlib

from msgspec.structs import replace

import parti
from parti.feeds import Feed, Gap, Record
from parti.feeds._proofs import ProvingSource
from parti_common.formats.checkpoints import Checkpoint
from tests.feeds.commands import parti_command
from tests.feeds.database import Database
from tests.feeds.memory import Memory, Seen, checkpoints, stored

KEY = "parti/feeds/log/1/0"


class Proving(Memory, ProvingSource):
    """A source whose positions end in the record's payload."""

    async def read(self, partition, after):
        async for one in super().read(partition, after.partition("~")[0]):
            yield replace(one, position=f"{one.position}~{one.payload.decode()}")

    async def with_proof(self, partition, position):
        return position

    async def put_aside(self, target, record):
        self.dead_letter = record


async def set_position(sidecar, where):
    await parti_command(f"feeds set-position log --partition 0 {where} --addr {sidecar.address}")


async def test_a_stop_outlasts_its_cause_and_a_move_until_a_position_is_set(sidecar):
    source, seen = Memory(), Seen()
    source.add("a", 1, 2, 3)
    source.deleted = 2
    async with parti.Worker(seen, sidecar.address, sources=[Feed(source, on_gap="stop")]):
        await stored(sidecar, lambda one: "set-position" in one.error)
        source.deleted = 0
        await sidecar.move(0)
        await stored(sidecar, lambda one: one.epoch > 1 and one.lag == 3 and "gone" in one.error)
        assert not seen.begun
        await set_position(sidecar, "--after 1")
        await stored(sidecar, lambda one: one.position == "3" and not one.error)
    assert seen.texts == ["2", "3"]


async def test_a_position_from_another_cluster_waits_even_after_the_epoch_has_caught_up(sidecar):
    source, seen = Memory(), Seen()
    source.add("a", 1, 2, 3)
    async with parti.Client(sidecar.address) as client:
        await client.kv.put(KEY, Checkpoint(2, "2", source_partitions=1).encoded())
    async with parti.Worker(seen, sidecar.address, sources=[source]):
        await stored(sidecar, lambda one: "another cluster" in one.error)
        await sidecar.move(0)
        await stored(sidecar, lambda one: one.active and one.lag == 1)
        assert not seen.begun
        await set_position(sidecar, "--to first")
        await seen.wait(3)


async def test_a_feed_stops_at_a_gap_only_after_the_records_before_it(sidecar):
    class WithGap(Memory):
        async def read(self, partition, after):
            if not after:
                yield Record("1", b"a", b"1")
            yield Gap("2", "records are gone")

    seen = Seen()
    seen.failing = {"1"}
    async with parti.Worker(seen, sidecar.address, sources=[Feed(WithGap(), on_gap="stop")]):
        await stored(sidecar, lambda one: "the record at 1 fails" in one.error)
        seen.failing = set()
        await sidecar.move(0)
        await stored(sidecar, lambda one: one.position == "1" and "gone" in one.error)


async def test_a_record_that_is_done_ahead_is_not_mistaken_for_its_replacement(sidecar):
    source, seen = Proving(), Seen()
    for key in "abc":
        source.add(key, key)
    seen.failing = {"a"}
    async with parti.Worker(seen, sidecar.address, sources=[source], concurrency="key"):
        await seen.wait(2)
    async with parti.Client(sidecar.address) as client:
        (saved,) = await checkpoints(client)
    assert (saved.ahead, saved.proofs) == (("2", "3"), ("", "~b", "~c"))
    source.logs[0][2] = Record("3", b"c", b"new")
    seen.failing = set()
    async with parti.Worker(seen, sidecar.address, sources=[source], concurrency="key"):
        await stored(sidecar, lambda one: one.position == "3")
    assert sorted(seen.texts) == ["a", "b", "c", "new"]


async def test_records_that_release_0_4_lists_as_done_do_not_run_again(sidecar):
    source, seen = Proving(), Seen()
    source.add("a", 1, 2, 3)
    async with parti.Client(sidecar.address) as client:
        await client.kv.put(KEY, Checkpoint(1, ahead=("2",), source_partitions=1).encoded())
    async with parti.Worker(seen, sidecar.address, sources=[source]):
        await stored(sidecar, lambda one: one.position == "3")
    assert seen.texts == ["1", "3"]


async def test_handlers_and_dead_letters_get_positions_without_proofs(sidecar):
    source, seen = Proving(), Seen()
    source.add("a", "x", "y")
    seen.failing = {"y"}
    feed = Feed(source, dead_letters="dead", attempts=1)
    async with parti.Worker(seen, sidecar.address, sources=[feed]):
        await stored(sidecar, lambda one: (one.position, one.proofs) == ("2", ("~y",)))
    assert seen.messages[0].position == "1"
    assert source.dead_letter.headers["parti-position"] == "2"


async def test_a_new_record_runs_although_the_database_has_its_position_from_a_lost_one(sidecar):
    source = Proving()
    source.add("a", 1, 2)
    with contextlib.closing(Database()) as database:
        feed = Feed(source, positions=database.take_over)
        async with parti.Worker(database.handle, sidecar.address, sources=[feed]):
            await stored(sidecar, lambda one: one.position == "2")
            await sidecar.revoke(0)
            source.logs[0][1] = Record("2", b"a", b"20")
            source.add("a", 30)
            await set_position(sidecar, "--after 1")
            await sidecar.assign(0)
            await stored(sidecar, lambda one: one.position == "3")
    assert [number for _, number in database.effects] == [1, 2, 20, 30]


async def test_an_error_after_the_commit_repeats_nothing_in_a_source_with_proofs(sidecar):
    source = Proving()
    source.add("a", 1, 2)

    async def handle(message):
        await database.handle(message)
        raise ConnectionError

    with contextlib.closing(Database()) as database:
        feed = Feed(source, positions=database.take_over)
        async with parti.Worker(handle, sidecar.address, sources=[feed]):
            await stored(sidecar, lambda one: one.position == "2")
    assert [number for _, number in database.effects] == [1, 2]
