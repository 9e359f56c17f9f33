"""Messages keep their order while the partition of their key changes under them."""

from parti_shard.errors import Executed, Failure, Reason
from parti_shard.ids import BY_KEY, MemberId, PartitionId
from parti_shard.limits import RouterLimits
from parti_shard.messages.batches import SendBatch, WorkerInput
from tests.parti_shard.router_fakes import (
    ME,
    OTHER,
    Bench,
    failed,
    forward,
    linked,
    ok,
    payloads,
    send,
    serving,
)
from tests.sim.applications import key_of

STALE = Failure(Reason.STALE_EPOCH, Executed.NO)


def divide(bench: Bench, parent: int, owner: MemberId = OTHER) -> None:
    table, before = bench.table, bench.table.epoch[parent]
    table.grant(parent, owner)
    children = table.splits.divide(PartitionId(parent), table.epoch[parent])
    for child in children:
        table.epoch[child] = before
        table.grant(child, owner)
    bench.changed(parent, *children)


def keyed(number: int, slot: int = 12) -> SendBatch:
    """The key of slot 12 goes from partition 0 of 4 to 4 of 8 and to 12 of 16."""
    return SendBatch([number], [BY_KEY], [key_of(slot, 16)], [b"%d" % number], [])


def leaving(bench: Bench) -> list[tuple[int, bytes]]:
    batch = bench.router.take_peer(OTHER, bench.now_ms)
    return [] if batch is None else list(zip(batch.partitions, batch.payloads, strict=True))


def with_one_on_its_way(limits: RouterLimits | None = None) -> Bench:
    bench = linked(limits)
    bench.table.split(8)
    bench.send(keyed(1))
    assert leaving(bench) == [(0, b"1")]
    return bench


def test_children_wait_for_what_was_sent_to_their_parent() -> None:
    bench = with_one_on_its_way()
    bench.revoke(0, OTHER)
    bench.send(keyed(2))
    bench.send(send(b"3", partition=4, first=3))
    bench.send(send(b"4", partition=0, first=4))
    divide(bench, 0)
    bench.send(keyed(5))
    assert leaving(bench) == []
    bench.results(failed(1, failure=STALE))
    by_partition = sorted(leaving(bench), key=lambda each: each[0])
    assert by_partition == [(0, b"4"), (4, b"1"), (4, b"2"), (4, b"3"), (4, b"5")]


def test_other_families_do_not_wait() -> None:
    bench = with_one_on_its_way()
    divide(bench, 0)
    divide(bench, 1)
    bench.send(keyed(2, slot=5))
    assert leaving(bench) == [(5, b"2")]


def test_grandchildren_wait_too() -> None:
    bench = with_one_on_its_way()
    for parent in range(4):
        divide(bench, parent)
    bench.send(keyed(2))
    bench.table.split(16)
    divide(bench, 4)
    bench.send(keyed(3))
    assert leaving(bench) == []
    bench.results(failed(1, failure=STALE))
    assert leaving(bench) == [(12, b"1"), (12, b"2"), (12, b"3")]


def test_a_held_back_message_goes_to_its_new_partition() -> None:
    bench = with_one_on_its_way(RouterLimits(first_window=1))
    bench.send(keyed(2))
    divide(bench, 0)
    bench.results(ok(1))
    assert leaving(bench) == [(4, b"2")]


def test_an_owner_that_lags_behind_the_split_lets_nothing_overtake() -> None:
    bench = serving()
    bench.arrive(forward(b"a", epoch=2, first=1, partition=4))
    bench.arrive(forward(b"b", epoch=2, first=2, partition=4))
    bench.table.split(8)
    divide(bench, 0, ME)
    bench.worker_sends(WorkerInput(started=bench.orders().assign))
    bench.arrive(forward(b"c", epoch=2, first=3, partition=4))
    assert bench.answers() == dict.fromkeys((1, 2, 3), "LEASE_EXPIRED/NO")
    bench.arrive(forward(b"a", epoch=2, first=5, partition=4))
    assert payloads(bench.delivered()) == [b"a"]
