"""Flow control: answers for clients that do not read are bounded, at the origin and the owner."""

from itertools import count

import pytest

from parti_shard.ids import StreamId
from parti_shard.limits import RouterLimits
from parti_shard.messages.batches import WorkerInput, WorkerResults
from tests.parti_shard.router_fakes import (
    OTHER,
    Bench,
    forward,
    linked,
    make_bench,
    ok,
    payloads,
    send,
    serving,
)

FIRST, SECOND = StreamId(7), StreamId(70)
LARGE = b"x" * 50
FIVE = (b"1", b"2", b"3", b"4", b"5")


def paced(**limits: int) -> Bench:
    """At first two messages go; there is room for 100 bytes of answers."""
    few = {"first_window": 2, "answers_bytes_max": 100, **limits}
    return linked(RouterLimits(**few))


def test_small_answers_open_the_window() -> None:
    bench = paced()
    bench.send(send(*FIVE))
    assert payloads(bench.forwarded()) == [b"1", b"2"]
    bench.results(ok(1))
    assert payloads(bench.forwarded()) == [b"3", b"4", b"5"]


def test_large_unread_answers_hold_back_further_messages() -> None:
    bench = paced()
    bench.send(send(*FIVE))
    bench.forwarded()
    bench.results(ok(1, 2, payload=b"x" * 50))
    bench.tick()
    assert not bench.forwarded(), "there is no room for a third answer"
    assert bench.outcomes() == {1: "ok@1", 2: "ok@1"}
    bench.tick()
    assert payloads(bench.forwarded()) == [b"3", b"4", b"5"], "the last one uses the reserve"
    bench.send(send(b"6", first=6))
    assert not bench.forwarded()
    bench.results(ok(3, 4, payload=b"x" * 50))
    assert bench.outcomes() == {3: "ok@1", 4: "ok@1"}
    bench.tick()
    assert payloads(bench.forwarded()) == [b"6"]


def test_a_client_that_does_not_read_blocks_no_other() -> None:
    bench = paced()
    bench.send(send(*FIVE))
    bench.forwarded()
    bench.results(ok(1, 2, payload=b"x" * 50))
    bench.router.open_client(SECOND)
    bench.send(send(b"other"), SECOND)
    assert payloads(bench.forwarded()) == [b"other"]


def test_the_window_grows_while_handlers_are_slow() -> None:
    bench = paced(first_answer_ms=100)
    bench.send(send(*FIVE))
    assert len(bench.forwarded()) == 2
    bench.tick()
    assert not bench.forwarded()
    bench.tick()
    assert len(bench.forwarded()) == 2
    bench.tick()
    assert len(bench.forwarded()) == 1


def test_a_message_held_back_until_its_deadline_did_not_run() -> None:
    bench = paced()
    bench.send(send(*FIVE, timeout_ms=100))
    bench.forwarded()
    bench.tick(200)
    outcomes = bench.outcomes()
    assert outcomes[2] == "DEADLINE_EXCEEDED/UNKNOWN"
    assert {outcomes[each] for each in (3, 4, 5)} == {"DEADLINE_EXCEEDED/NO"}


def test_closing_a_client_drops_its_held_back_messages() -> None:
    bench = paced()
    bench.send(send(*FIVE))
    bench.router.abandon(StreamId(7), 3, bench.now_ms)
    bench.check()
    bench.router.close_client(StreamId(7), bench.now_ms)
    bench.check()
    bench.tick(1_000)
    assert not bench.forwarded(), "those that were queued went as well"


def test_an_answer_without_room_is_dropped_and_reported_as_executed() -> None:
    bench = paced(first_window=100, answers_unread_bytes_max=60)
    bench.send(send(*FIVE))
    bench.forwarded()
    for number in range(1, 6):
        bench.results(ok(number, payload=b"x" * 50))
    assert bench.outcomes() == {
        1: "ok@1",
        2: "ok@1",
        3: "OVERLOADED/YES",
        4: "OVERLOADED/YES",
        5: "OVERLOADED/YES",
    }
    assert bench.router.stats.limits_hit == {"answers_unread_bytes_max": 3}


def test_an_owner_bounds_the_answers_for_an_origin_that_does_not_read() -> None:
    bench = serving(RouterLimits(answers_unread_bytes_max=60))
    bench.arrive(forward(b"1", b"2", b"3", epoch=1, first=1))
    ids = [item_id for item_id, _ in bench.delivered()]
    bench.worker_sends(WorkerInput(results=WorkerResults(ids, [b"x" * 50] * 3)))
    assert bench.answers() == {1: "ok@1", 2: "ok@1", 3: "OVERLOADED/YES"}


def test_small_answers_pass_the_large_ones_that_have_filled_an_owners_buffer() -> None:
    bench = serving(RouterLimits(answers_unread_bytes_max=60, answers_unread_max=6))
    bench.arrive(forward(b"1", b"2", b"3", b"4", epoch=1, first=1))
    ids = [item_id for item_id, _ in bench.delivered()]
    bench.worker_sends(WorkerInput(results=WorkerResults(ids, [LARGE] * 3 + [b"small"])))
    assert bench.answers() == {1: "ok@1", 2: "ok@1", 3: "OVERLOADED/YES", 4: "ok@1"}


def with_large_answers() -> Bench:
    """Two clients have room for two answers each, and share a reserve for two more."""
    limits = RouterLimits(answers_bytes_max=100, answers_unread_bytes_max=200)
    bench = remote(16, limits)
    bench.router.open_client(SECOND)
    for client in (FIRST, SECOND):
        bench.results(ok(*sent_of(bench, client, range(1)), payload=LARGE))
        bench.router.take_client(client)
    return bench


def remote(partitions: int, limits: RouterLimits) -> Bench:
    bench = make_bench(limits, partitions=partitions)
    for partition in range(partitions):
        bench.grant(partition, OTHER)
    bench.router.peer_up(OTHER, bench.now_ms)
    return bench


def sent_of(bench: Bench, client: StreamId, partitions: range) -> list[int]:
    """Send a message to each partition, and return the ids of those that go to their owner."""
    for partition in partitions:
        bench.send(send(b"", partition=partition, first=partition + 1), client)
    return [item_id for item_id, _ in bench.forwarded()]


def test_clients_share_the_larger_reserve_and_lose_no_answer() -> None:
    bench = with_large_answers()
    first, second = (sent_of(bench, client, range(1, 16)) for client in (FIRST, SECOND))
    assert (len(first), len(second)) == (4, 3)
    bench.results(ok(*first, *second, payload=LARGE))
    assert not bench.router.stats.limits_hit


def test_a_client_that_does_not_read_gets_no_reserve() -> None:
    bench = with_large_answers()
    bench.results(ok(*sent_of(bench, FIRST, range(1, 3)), payload=LARGE))
    assert not sent_of(bench, FIRST, range(3, 16))


@pytest.mark.parametrize("long_calls", [100, 300, 600])
@pytest.mark.parametrize("large_bytes", [100_000, 900_000])
def test_one_large_answer_stops_no_client_that_has_long_calls(long_calls, large_bytes) -> None:
    bench, numbers = remote(16, RouterLimits()), count(1)

    def sent(calls):
        batch = send(*[b""] * calls, first=next(numbers) * 1_000)
        batch.partitions = [number % 16 for number in range(calls)]
        bench.send(batch)
        return [item_id for item_id, _ in bench.forwarded()]

    def answered(calls, size_bytes):
        bench.results(ok(*sent(calls), payload=bytes(size_bytes)))
        return list(bench.outcomes().values()).count("ok@1")

    assert answered(1, 10) == 1
    assert len(sent(long_calls)) == long_calls
    assert answered(1, large_bytes) == 1
    assert len(sent(100)) == 100, "further long calls"
    assert answered(16, 10) == 16


def test_answers_of_1_mib_leave_room_beside_50_stuck_partitions_that_then_answer_at_once() -> None:
    bench, large = remote(51, RouterLimits()), bytes(1 << 20)
    bench.results(ok(*sent_of(bench, FIRST, range(1)), payload=large))
    bench.outcomes()
    for partition in range(1, 51):
        bench.send(send(*[b""] * 60, partition=partition, first=100 * partition))
    stuck = [item_id for item_id, _ in bench.forwarded()]
    assert len(sent_of(bench, FIRST, range(1))) == 1
    bench.results(ok(*stuck, payload=large))
    assert not bench.router.stats.limits_hit
