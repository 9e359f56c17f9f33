"""Streamed replies through the router: windows, cancellation, limits and honest outcomes."""

from random import Random

import pytest

from parti_shard.errors import Executed, Failure, MalformedFrameError, Reason
from parti_shard.ids import StreamId
from parti_shard.limits import CHUNK_OVERHEAD_BYTES, STREAM_WINDOW_BYTES, RouterLimits
from parti_shard.messages.batches import (
    CANCEL,
    Chunks,
    ForwardBatch,
    ResultBatch,
    SendBatch,
    WorkerInput,
    WorkerResults,
)
from parti_sidecar.traffic.sampler import Sampler
from tests.parti_shard.router_fakes import (
    CLIENT,
    INBOUND,
    OTHER,
    WORKER,
    Bench,
    described,
    failed,
    forward,
    linked,
    make_bench,
    ok,
    send,
    serving,
    worker_failed,
    worker_ok,
)

QUARTER = bytes(STREAM_WINDOW_BYTES // 4 - CHUNK_OVERHEAD_BYTES)  # a chunk that uses a quarter


def changed(batch, **fields):
    return type(batch)(**batch.fields() | fields)


def streamed(first: int = 1, **options) -> SendBatch:
    return changed(send(b"ask", first=first, **options), stream_at=[0])


def forwarded_stream(first: int = 1) -> ForwardBatch:
    return changed(forward(b"ask", epoch=1, first=first), stream_at=[0])


def window(client_id: int, size_bytes: int) -> SendBatch:
    return SendBatch([], [], [], [], [], windows={client_id: size_bytes})


def produced(delivery_id: int, *payloads: bytes) -> WorkerInput:
    chunks = Chunks([delivery_id] * len(payloads), list(payloads))
    return WorkerInput(results=WorkerResults([], [], chunks=chunks))


def relayed(item_id: int, *payloads: bytes) -> ResultBatch:
    return ResultBatch([], [], [], chunks=Chunks([item_id] * len(payloads), list(payloads)))


def read(bench: Bench, stream: StreamId = CLIENT) -> tuple[list[bytes], dict[int, str]]:
    """Return all chunks and outcomes that wait for a client, or for the origin of INBOUND."""
    take = bench.router.take_inbound if stream == INBOUND else bench.router.take_client
    chunks: list[bytes] = []
    outcomes: dict[int, str] = {}
    while (batch := take(stream)) is not None:
        if batch.chunks is not None:
            assert outcomes.keys().isdisjoint(batch.chunks.ids), "a chunk follows its outcome"
            chunks += batch.chunks.payloads
        outcomes |= described(batch)
    return chunks, outcomes


def running(limits: RouterLimits | None = None, **options) -> Bench:
    """Return a member whose worker runs a local client's stream as delivery 1."""
    bench = serving(limits)
    bench.send(streamed(**options))
    deliver = bench.orders().deliver
    assert deliver is not None
    assert (deliver.ids, deliver.stream_at) == ([1], [0])
    return bench


def sent(**options) -> Bench:
    """Return an origin that has sent a stream to another member as message 1."""
    bench = linked()
    bench.send(streamed(**options))
    batch = bench.router.take_peer(OTHER, bench.now_ms)
    assert batch is not None
    assert (batch.ids, batch.stream_at) == ([1], [0])
    return bench


def windows_to_owner(bench: Bench) -> dict[int, int]:
    batch = bench.router.take_peer(OTHER, bench.now_ms)
    return {} if batch is None else batch.windows or {}


def test_chunks_arrive_in_order_and_before_the_outcome_in_small_frames() -> None:
    bench = running(RouterLimits(frame_items_max=2))
    bench.worker_sends(produced(1, b"a", b"", b"c", b"d", b"e"))
    bench.worker_sends(worker_ok(1, payload=b""))
    assert read(bench) == ([b"a", b"", b"c", b"d", b"e"], {1: "ok@1"})
    stats = bench.router.stats
    assert (stats.streams_opened, stats.streams_open, stats.chunks) == (1, 0, 5)


def test_returned_bytes_reach_the_worker_but_never_enlarge_the_window() -> None:
    bench = running()
    bench.worker_sends(produced(1, QUARTER, QUARTER))
    bench.send(window(1, 1 << 30))
    assert bench.orders().windows == {1: STREAM_WINDOW_BYTES // 2}


def test_a_worker_that_ignores_its_window_loses_only_that_stream() -> None:
    bench = running()
    bench.send(send(b"plain", first=2))
    bench.orders()
    bench.worker_sends(produced(1, *[QUARTER] * 100))
    assert bench.orders().windows == {1: CANCEL}
    bench.worker_sends(worker_ok(1, 2))
    assert read(bench) == ([QUARTER] * 4, {1: "OVERLOADED/UNKNOWN", 2: "ok@1"})
    assert bench.router.stats.limits_hit == {"stream_window_bytes": 1}


def test_an_oversized_chunk_ends_the_stream_without_a_gap() -> None:
    bench = running(RouterLimits(payload_bytes_max=4))
    bench.worker_sends(produced(1, b"a", b"large", b"c"))
    bench.worker_sends(worker_ok(1))
    assert read(bench) == ([b"a"], {1: "PAYLOAD_TOO_LARGE/YES"})


def test_a_chunk_for_a_plain_message_is_malformed() -> None:
    bench = serving()
    bench.send(send(b"plain"))
    bench.orders()
    with pytest.raises(MalformedFrameError, match="message 1"):
        bench.worker_sends(produced(1, b"a"))


def test_a_client_that_returns_bytes_without_reading_is_bounded() -> None:
    bench = running(RouterLimits(answers_unread_bytes_max=2 * STREAM_WINDOW_BYTES))
    for _ in range(100):
        bench.worker_sends(produced(1, QUARTER))
        bench.send(window(1, STREAM_WINDOW_BYTES))
    assert bench.orders().windows == {1: CANCEL}
    bench.send(send(b"plain", first=2))
    bench.orders()
    bench.worker_sends(worker_ok(2))
    assert read(bench) == ([QUARTER] * 9, {1: "OVERLOADED/UNKNOWN", 2: "ok@1"})


def test_an_origin_that_returns_bytes_without_reading_is_bounded() -> None:
    bench = serving(RouterLimits(answers_unread_bytes_max=2 * STREAM_WINDOW_BYTES))
    bench.arrive(forwarded_stream())
    bench.orders()
    for _ in range(100):
        bench.worker_sends(produced(1, QUARTER))
        bench.arrive(ForwardBatch([], [], [], [], [], [], windows={1: STREAM_WINDOW_BYTES}))
    assert read(bench, INBOUND) == ([QUARTER] * 9, {1: "OVERLOADED/UNKNOWN"})


def test_unread_chunks_do_not_count_as_unread_answers() -> None:
    bench = running(RouterLimits(answers_unread_max=2))
    bench.worker_sends(produced(1, *[b"a"] * 10))
    bench.send(send(b"plain", first=2))
    assert bench.delivered() == [(2, b"plain")]


def test_open_streams_do_not_hold_back_a_clients_other_messages() -> None:
    bench = running(RouterLimits(first_window=1))
    bench.worker_sends(produced(1, b"a"))
    bench.send(send(b"plain", first=2))
    assert bench.delivered() == [(2, b"plain")]


def test_a_parked_stream_is_cancelled_without_running() -> None:
    bench = make_bench()
    bench.send(streamed())
    bench.send(window(1, CANCEL))
    assert bench.outcomes() == {1: "CANCELLED/NO"}
    bench.attach()
    bench.serve(0)
    assert bench.delivered() == []


@pytest.mark.parametrize("local", [True, False])
def test_a_stream_at_the_gate_is_cancelled_without_running(*, local: bool) -> None:
    bench = serving()
    if local:
        bench.send(streamed())
        bench.send(send(b"next", first=2))
        bench.send(window(1, CANCEL))
    else:
        bench.arrive(forwarded_stream())
        bench.arrive(changed(forward(b"next", epoch=1, first=2), windows={1: CANCEL}))
        assert bench.answers() == {1: "CANCELLED/NO"}
    assert bench.delivered() == [(1, b"next")]


@pytest.mark.parametrize("how", ["cancel", "abandon", "disconnect", "deadline"])
def test_a_sent_stream_is_cancelled_at_its_owner(how: str) -> None:
    bench = sent(timeout_ms=500)
    if how == "cancel":
        bench.send(window(1, CANCEL))
    elif how == "abandon":
        bench.router.abandon(CLIENT, 1, bench.now_ms)
    elif how == "disconnect":
        bench.router.close_client(CLIENT, bench.now_ms)
    else:
        bench.tick(500)
    assert windows_to_owner(bench) == {1: CANCEL}
    bench.results(relayed(1, b"late"))
    bench.results(ok(1))
    expected = {"cancel": {1: "CANCELLED/UNKNOWN"}, "deadline": {1: "DEADLINE_EXCEEDED/UNKNOWN"}}
    assert read(bench) == ([], expected.get(how, {}))
    assert (bench.router.stats.streams_cancelled, bench.router.stats.streams_open) == (1, 0)


@pytest.mark.parametrize("replaced", [True, False])
def test_the_streams_of_a_lost_origin_are_cancelled(*, replaced: bool) -> None:
    bench = serving()
    bench.arrive(forwarded_stream())
    bench.orders()
    if replaced:
        bench.router.open_inbound(StreamId(99), OTHER)
    else:
        bench.router.close_inbound(INBOUND, bench.now_ms)
    assert bench.orders().windows == {1: CANCEL}


def test_a_revoked_partition_still_gets_window_updates() -> None:
    bench = running()
    bench.worker_sends(produced(1, QUARTER))
    bench.revoke(0)
    bench.send(window(1, 7))
    assert bench.orders().windows == {1: 7}


@pytest.mark.parametrize("interruptible", [[], [1]])
def test_an_announced_move_waits_for_a_stream_unless_it_is_interruptible(
    interruptible: list[int],
) -> None:
    bench = running()
    bench.worker_sends(
        WorkerInput(results=WorkerResults([], [], chunks=Chunks([], [], interruptible)))
    )
    for _ in range(10):
        bench.tick()
    bench.send(send(b"short", first=2))
    bench.orders()
    bench.announce(0, OTHER)
    bench.tick()
    bench.send(send(b"held by the pause", first=3))
    assert len(bench.delivered()) == (0 if interruptible else 1)
    bench.worker_sends(worker_ok(2))
    assert len(bench.orders().revoke) == len(interruptible)


def test_an_ended_interruptible_stream_hides_no_other_call_from_a_move() -> None:
    bench = running()
    bench.worker_sends(WorkerInput(results=WorkerResults([1], [b""], chunks=Chunks([], [], [1]))))
    bench.send(send(b"long", first=2))
    bench.orders()
    bench.announce(0, OTHER)
    assert bench.orders().revoke == []


def test_a_stream_is_sent_again_only_before_its_first_chunk() -> None:
    bench = sent(idempotent=True)
    for chunks, outcomes in (([], {}), ([b"a"], {1: "CONNECTION_LOST/UNKNOWN"})):
        bench.results(relayed(1, *chunks))
        bench.router.peer_down(OTHER, bench.now_ms)
        bench.router.peer_up(OTHER, bench.now_ms)
        assert read(bench) == (chunks, outcomes)
        again = bench.router.take_peer(OTHER, bench.now_ms)
        assert (again and again.stream_at) == (None if chunks else [0])


def test_a_lost_worker_leaves_a_prefix_and_an_unknown_outcome() -> None:
    bench = running(idempotent=True)
    bench.worker_sends(produced(1, b"a"))
    bench.router.detach_worker(WORKER, bench.now_ms)
    bench.check()
    assert read(bench) == ([b"a"], {1: "WORKER_LOST/UNKNOWN"})


def test_a_worker_cannot_give_a_stream_back_after_a_chunk() -> None:
    bench = running()
    bench.worker_sends(produced(1, b"a"))
    bench.worker_sends(worker_failed(1, failure=Failure(Reason.STALE_EPOCH, Executed.NO)))
    assert read(bench) == ([b"a"], {1: "HANDLER_FAILED/YES"})


def test_a_refused_stream_is_sent_again_as_a_stream() -> None:
    bench = sent()
    bench.results(failed(1, failure=Failure(Reason.NO_WORKER, Executed.NO)))
    bench.tick(200)
    again = bench.router.take_peer(OTHER, bench.now_ms)
    assert again is not None
    assert again.stream_at == [0]
    bench.results(relayed(again.ids[0], b"a"))
    bench.send(window(1, 65))
    assert windows_to_owner(bench) == {again.ids[0]: 65}


def test_streams_beyond_the_limit_are_refused_until_one_ends() -> None:
    bench = running(RouterLimits(streamed_replies_max=1))
    bench.send(streamed(2))
    bench.send(send(b"plain", first=3))
    assert bench.outcomes() == {2: "OVERLOADED/NO"}
    assert bench.router.stats.limits_hit == {"streamed_replies_max": 1}
    bench.worker_sends(worker_ok(1))
    bench.send(streamed(4))
    assert bench.delivered() == [(2, b"plain"), (3, b"ask")]


@pytest.mark.parametrize("level", [1, 2])
def test_replies_are_streamed_at_every_level(level: int) -> None:
    bench = linked()
    bench.table.level = level
    bench.send(streamed())
    assert bench.forwarded() == [(1, b"ask")]


def test_an_open_stream_does_not_hold_up_the_retry_of_a_refused_message() -> None:
    bench = sent(timeout_ms=3_600_000)
    bench.router.peer_results(OTHER, relayed(1, b"a"), bench.now_ms)
    bench.send(send(b"first", b"second", first=2))
    assert bench.forwarded() == [(2, b"first"), (3, b"second")]
    refusal = failed(2, 3, failure=Failure(Reason.LEASE_EXPIRED))
    bench.router.peer_results(OTHER, refusal, bench.now_ms)
    bench.tick(RouterLimits().refusal_retry_ms)
    [(probe, payload)] = bench.forwarded()
    assert payload == b"first"
    bench.router.peer_results(OTHER, ok(probe), bench.now_ms)
    assert [payload for _, payload in bench.forwarded()] == [b"second"]
    assert read(bench) == ([b"a"], {2: "ok@1"})


def test_a_link_can_be_renewed_while_a_stream_that_has_begun_is_open() -> None:
    bench = sent()
    assert bench.router.awaited_answers(OTHER)
    bench.router.peer_results(OTHER, relayed(1, b"a"), bench.now_ms)
    assert not bench.router.awaited_answers(OTHER)


@pytest.mark.parametrize(
    ("chunks", "how", "counted"),
    [
        ([], "leave", Reason.CANCELLED),
        ([b""], "leave", Reason.CANCELLED),
        ([b"a"], "leave", Reason.CANCELLED),
        ([b"", b"a"], "move", Reason.CANCELLED),
        ([b"", b"a"], "deadline", Reason.CANCELLED),
        ([b"a", b""], "deadline", Reason.DEADLINE_EXCEEDED),
        ([], "deadline", Reason.DEADLINE_EXCEEDED),
    ],
)
def test_only_the_usual_ends_of_a_stream_count_as_cancelled(chunks, how, counted) -> None:
    bench, sampler = sent(timeout_ms=500), Sampler(float, Random(0))
    bench.router.observers.append(sampler)
    bench.results(relayed(1, *chunks))
    if how == "leave":
        bench.send(window(1, CANCEL))
    elif how == "move":
        bench.results(failed(1, failure=Failure(Reason.CANCELLED, Executed.UNKNOWN)))
    else:
        bench.tick(500)
    reason = "DEADLINE_EXCEEDED" if how == "deadline" else "CANCELLED"
    assert read(bench) == (chunks, {1: f"{reason}/UNKNOWN"})
    assert bench.router.stats.failed == {counted: 1}
    assert bench.router.stats.abandoned == (how == "leave" and not chunks)
    assert sampler.roll().failed.total() == (counted is not Reason.CANCELLED)


WATCH, TURN = b'{"call":"Room.watch"}', b'{"call":"Room.ask"}'


@pytest.mark.parametrize(
    ("call", "shared", "timeout_ms", "chunks", "waited_ms", "counted", "abandoned"),
    [
        (WATCH, {"Room.watch"}, 3_600_000, [], 700, Reason.DEADLINE_EXCEEDED, 0),
        (WATCH, set(), 3_599_000, [], 700, Reason.DEADLINE_EXCEEDED, 0),
        (WATCH, set(), 3_600_000, [], 20, Reason.CANCELLED, 1),
        (WATCH, set(), 3_600_000, [b""], 700, Reason.CANCELLED, 0),
        (WATCH, set(), 600_000, [], 700, Reason.CANCELLED, 1),
        (TURN, {"Room.watch"}, 3_600_000, [], 700, Reason.CANCELLED, 1),
        (b"a plain message", set(), 3_600_000, [], 700, Reason.CANCELLED, 1),
    ],
)
def test_a_subscription_that_waited_in_vain_counts_as_a_timeout(
    call, shared, timeout_ms, chunks, waited_ms, counted, abandoned
) -> None:
    bench = linked()
    bench.table.level = 5
    bench.results(ResultBatch([], [], [], key_order=True, shared_methods=frozenset(shared)))
    bench.send(changed(send(call, timeout_ms=timeout_ms), stream_at=[0]))
    assert bench.forwarded() == [(1, call)]
    bench.results(relayed(1, *chunks))
    bench.tick(waited_ms)
    bench.send(window(1, CANCEL))
    assert read(bench) == (chunks, {1: "CANCELLED/UNKNOWN"})
    assert (bench.router.stats.failed, bench.router.stats.abandoned) == ({counted: 1}, abandoned)


def test_a_plain_message_that_its_worker_cancels_counts_as_a_timeout() -> None:
    bench = serving()
    bench.send(send(b"ask"))
    assert bench.delivered()
    cancelled = worker_failed(1, failure=Failure(Reason.CANCELLED, Executed.UNKNOWN))
    bench.router.worker_input(WORKER, cancelled, bench.now_ms)
    assert bench.router.stats.failed == {Reason.DEADLINE_EXCEEDED: 1}
