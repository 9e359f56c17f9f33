"""Pending writes and reads of the store, tested without a clock or a stream."""

import asyncio

import pytest

from parti import _limits as limits
from parti._errors import Executed, PartiError, Reason
from parti._kv.pending import NO_CONDITION, Pending, Read, Write, Writes
from parti._kv.values import Entry
from parti_proto import errors_pb2, kv_pb2

LATE = 100.0


@pytest.fixture
async def pending() -> Pending:
    made = Pending()
    writes = Writes()
    writes.session = 7
    made.all_writes.append(writes)
    return made


def offer(pending: Pending, value: bytes = b"v", deadline: float = LATE) -> Write:
    future = asyncio.get_running_loop().create_future()
    write = Write(int(kv_pb2.KV_OP_PUT), b"k", value, NO_CONDITION, deadline, future)
    pending.all_writes[0].queued.append(write)
    return write


def ask(pending: Pending, key: bytes = b"k", deadline: float = LATE) -> Read:
    read = Read(key, deadline, asyncio.get_running_loop().create_future())
    pending.reads.append(read)
    return read


def frame(pending: Pending, now: float = 0.0) -> kv_pb2.KvFrame:
    taken = pending.take_frame(now)
    assert taken is not None
    return taken


def ok(*seqs: int) -> kv_pb2.KvAnswers:
    return kv_pb2.KvAnswers(session=7, seq=seqs, revision=[10 + seq for seq in seqs])


def refused(status: kv_pb2.KvStatus, *seqs: int) -> kv_pb2.KvAnswers:
    answers = ok(*seqs)
    answers.status.extend([status] * len(seqs))
    return answers


def failed(
    reason: errors_pb2.Reason,
    executed: errors_pb2.Executed = errors_pb2.EXECUTED_NO,
    seqs: tuple[int, ...] = (),
    reads: tuple[int, ...] = (),
) -> kv_pb2.KvAnswers:
    detail = errors_pb2.ErrorDetail(reason=reason, executed=executed)
    refusal = kv_pb2.KvRefusal(seq=seqs, read_id=reads, detail=detail)
    return kv_pb2.KvAnswers(session=7, refused=[refusal])


def error(write: Write | Read) -> tuple[Reason, Executed]:
    raised = write.future.exception()
    assert isinstance(raised, PartiError), raised
    return raised.reason, raised.executed


async def test_queued_operations_are_sent_as_one_frame(pending: Pending) -> None:
    writes = [offer(pending, b"%d" % number) for number in range(3)]
    read = ask(pending)
    sent = frame(pending)
    assert list(sent.seq) == [0, 1, 2]
    assert list(sent.read_key) == [b"k"]
    assert not sent.op
    assert not sent.expect
    pending.answer(ok(0, 1, 2), 0.0)
    assert [write.future.result() for write in writes] == [(0, 10, b""), (0, 11, b""), (0, 12, b"")]
    pending.answer(
        kv_pb2.KvAnswers(
            read_id=sent.read_id, read_revision=[5], read_created=[4], read_value=[b"x"]
        ),
        0.0,
    )
    assert read.future.result() == Entry(b"x", 5, 4)
    assert pending.take_frame(0.0) is None


async def test_a_write_sent_again_keeps_its_number(pending: Pending) -> None:
    for _ in range(3):
        offer(pending)
    frame(pending)
    pending.answer(ok(1), 0.0)
    pending.stream_lost()
    late = offer(pending)
    sent = frame(pending)
    assert list(sent.seq) == [0, 2, 3]
    assert late.seq == 3
    assert sent.acknowledged_below == 0
    pending.answer(ok(0), 0.0)
    offer(pending)
    assert frame(pending).acknowledged_below == 2


async def test_a_write_with_an_unknown_outcome_is_resent_only_once(pending: Pending) -> None:
    offer(pending)
    frame(pending)
    pending.stream_lost()
    pending.stream_lost()
    assert list(frame(pending).seq) == [0]


async def test_unacknowledged_writes_stay_within_the_window(pending: Pending) -> None:
    pending.window = 2
    writes = [offer(pending) for _ in range(4)]
    assert list(frame(pending).seq) == [0, 1]
    assert pending.take_frame(0.0) is None
    pending.answer(ok(1), 0.0)
    assert pending.take_frame(0.0) is None, "0 is not answered: 2 is outside of its window"
    pending.answer(ok(0), 0.0)
    assert list(frame(pending).seq) == [2, 3]
    assert writes[0].future.done()


async def test_frames_are_bounded(pending: Pending) -> None:
    pending.window = 10_000
    for _ in range(limits.FRAME_ITEMS_MAX + 1):
        offer(pending, b"")
    assert len(frame(pending).seq) == limits.FRAME_ITEMS_MAX
    frame(pending)
    for _ in range(3):
        offer(pending, bytes(limits.FRAME_BYTES_TARGET))
    assert len(frame(pending).seq) == 1


async def test_reads_in_flight_stay_within_the_sidecar_s_limit(pending: Pending) -> None:
    pending.reads_max = 2
    for _ in range(3):
        ask(pending)
    assert len(frame(pending).read_id) == 2
    assert pending.take_frame(0.0) is None


async def test_no_write_is_sent_before_the_session_is_open(pending: Pending) -> None:
    pending.all_writes[0].session = 0
    offer(pending)
    assert pending.take_frame(0.0) is None


async def test_a_transient_refusal_is_retried_after_a_pause(
    pending: Pending,
) -> None:
    offer(pending)
    ask(pending)
    frame(pending)
    pending.answer(failed(errors_pb2.REASON_NO_LEADER, seqs=(0,), reads=(0,)), 0.0)
    assert pending.take_frame(0.0) is None
    again = frame(pending, pending.paused_until)
    assert list(again.seq) == [0]
    assert list(again.read_key) == [b"k"]


async def test_pauses_grow_until_something_is_answered(pending: Pending) -> None:
    offer(pending)
    pauses = []
    now = 0.0
    for _ in range(10):
        frame(pending, now)
        pending.answer(failed(errors_pb2.REASON_OVERLOADED, seqs=(0,)), now)
        pauses.append(round(pending.paused_until - now, 6))
        now = pending.paused_until
    assert pauses == sorted(pauses)
    assert pauses[-1] == pytest.approx(limits.RETRY_DELAY_MS_MAX / 1000)
    frame(pending, now)
    pending.answer(ok(0), now)
    offer(pending)
    frame(pending, now)
    pending.answer(failed(errors_pb2.REASON_OVERLOADED, seqs=(1,)), now)
    assert pending.paused_until - now == pytest.approx(limits.RETRY_DELAY_MS / 1000)


async def test_a_permanent_refusal_of_the_first_attempt_is_not_executed(pending: Pending) -> None:
    write = offer(pending)
    read = ask(pending)
    frame(pending)
    pending.answer(failed(errors_pb2.REASON_INVALID_ARGUMENT, seqs=(0,), reads=(0,)), 0.0)
    assert error(write) == (Reason.INVALID_ARGUMENT, Executed.NO)
    assert error(read) == (Reason.INVALID_ARGUMENT, Executed.NO)


@pytest.mark.parametrize("status", [kv_pb2.KV_STATUS_STORE_FULL, kv_pb2.KV_STATUS_LOCKS_FULL])
async def test_a_refusal_after_an_earlier_attempt_is_an_unknown_outcome(
    pending: Pending, status: kv_pb2.KvStatus
) -> None:
    first = offer(pending)
    frame(pending)
    pending.answer(refused(status, 0), 0.0)
    assert error(first) == (Reason.STORE_FULL, Executed.NO)
    second = offer(pending)
    frame(pending)
    pending.stream_lost()
    frame(pending)
    pending.answer(refused(status, 1), 0.0)
    assert error(second) == (Reason.STORE_FULL, Executed.UNKNOWN)


async def test_a_full_window_is_tried_again(pending: Pending) -> None:
    offer(pending)
    frame(pending)
    pending.answer(refused(kv_pb2.KV_STATUS_WINDOW_FULL, 0), 0.0)
    assert list(frame(pending, pending.paused_until).seq) == [0]


async def test_writes_refused_once_by_an_expired_session_move_to_the_next(
    pending: Pending,
) -> None:
    writes = pending.all_writes[0]
    twice, once, under_way, queued = (offer(pending) for _ in range(4))
    writes.queued.pop()
    frame(pending)
    pending.stream_lost()
    for write in (once, under_way):
        write.attempts = 0
    frame(pending)
    writes.queued.append(queued)
    pending.answer(refused(kv_pb2.KV_STATUS_SESSION_OVER, 0, 1), 0.0)
    assert writes.over
    assert error(twice) == (Reason.SESSION_OVER, Executed.UNKNOWN)
    assert writes.leave() == [once, queued]
    assert once.seq == -1
    assert list(writes.sent) == [under_way.seq], "its own answer will tell"
    pending.answer(ok(under_way.seq), 0.0)
    writes.left = True
    pending.expire(0.0)
    assert pending.all_writes == []


async def test_writes_waiting_for_the_next_session_also_get_an_outcome(pending: Pending) -> None:
    late, at_the_end = offer(pending, deadline=1.0), offer(pending)
    frame(pending)
    pending.answer(refused(kv_pb2.KV_STATUS_SESSION_OVER, 0, 1), 0.0)
    pending.expire(2.0)
    assert error(late) == (Reason.DEADLINE_EXCEEDED, Executed.NO)
    pending.refuse_all(PartiError("closed", Reason.DRAINING, Executed.NO))
    assert error(at_the_end) == (Reason.DRAINING, Executed.NO)


async def test_a_lock_request_never_moves_to_another_session(pending: Pending) -> None:
    write = offer(pending)
    write.op = int(kv_pb2.KV_OP_ACQUIRE)
    frame(pending)
    pending.answer(refused(kv_pb2.KV_STATUS_SESSION_OVER, 0), 0.0)
    assert error(write) == (Reason.SESSION_OVER, Executed.NO)


async def test_timed_out_operations_fail(pending: Pending) -> None:
    sent, read_sent = offer(pending, deadline=1.0), ask(pending, deadline=1.0)
    frame(pending)
    unsent, read = offer(pending, deadline=1.0), ask(pending, deadline=1.0)
    keeps, read_keeps = offer(pending), ask(pending)
    pending.expire(2.0)
    assert error(sent) == (Reason.DEADLINE_EXCEEDED, Executed.UNKNOWN)
    assert error(unsent) == (Reason.DEADLINE_EXCEEDED, Executed.NO)
    for each in (read, read_sent):
        assert error(each) == (Reason.DEADLINE_EXCEEDED, Executed.NO)
    assert not keeps.future.done()
    assert not read_keeps.future.done()
    assert frame(pending, 2.0).acknowledged_below == 1


async def test_an_infinite_timeout_is_sent_as_the_maximum(pending: Pending) -> None:
    offer(pending, deadline=float("inf"))
    ask(pending, deadline=float("inf"))
    assert frame(pending).timeout_ms == limits.TIMEOUT_MS_MAX


async def test_timed_out_operations_are_not_sent(pending: Pending) -> None:
    write, read = offer(pending, deadline=1.0), ask(pending, deadline=1.0)
    assert pending.take_frame(2.0) is None
    assert error(write)[1] is Executed.NO
    assert error(read)[1] is Executed.NO


async def test_a_cancelled_operation_blocks_no_other(pending: Pending) -> None:
    write = offer(pending)
    frame(pending)
    write.future.cancel()
    pending.expire(0.0)
    assert pending.all_writes[0].acknowledged_below == 1


async def test_the_last_answers_are_acknowledged_once_when_idle(pending: Pending) -> None:
    writes = pending.all_writes[0]
    offer(pending)
    frame(pending)
    pending.answer(ok(0), 0.0)
    writes.acknowledge_if_idle()
    at_rest = frame(pending)
    assert (at_rest.session, at_rest.acknowledged_below, len(at_rest.seq)) == (7, 1, 0)
    writes.acknowledge_if_idle()
    assert pending.take_frame(0.0) is None


async def test_sessions_are_served_round_robin(pending: Pending) -> None:
    other = Writes()
    other.session = 8
    pending.all_writes.append(other)
    for _ in range(2):
        write = offer(pending)
        other.queued.append(write)
        pending.all_writes[0].queued.append(write)
    assert {frame(pending).session, frame(pending).session} == {7, 8}


async def test_closing_gives_every_operation_an_outcome(pending: Pending) -> None:
    sent, read_sent = offer(pending), ask(pending)
    frame(pending)
    unsent, read = offer(pending), ask(pending)
    closed = PartiError("closed", Reason.DRAINING, Executed.NO)
    pending.refuse_all(closed)
    assert error(sent)[1] is Executed.UNKNOWN
    for each in (unsent, read, read_sent):
        assert error(each) == (Reason.DRAINING, Executed.NO)


async def test_a_full_window_backs_off_and_is_named_by_the_timeout(pending: Pending) -> None:
    write, pauses_ms = offer(pending), []
    for _ in range(3):
        now = pending.paused_until
        pending.answer(refused(kv_pb2.KV_STATUS_WINDOW_FULL, *frame(pending, now).seq), now)
        pauses_ms.append(round((pending.paused_until - now) * 1000))
    assert pauses_ms == [20, 40, 80]
    pending.expire(LATE)
    assert "limit of unacknowledged answers" in str(write.future.exception())


async def test_a_timeout_names_no_failure_from_before_the_last_success(pending: Pending) -> None:
    offer(pending)
    pending.answer(refused(kv_pb2.KV_STATUS_WINDOW_FULL, *frame(pending).seq), 0.0)
    pending.answer(ok(*frame(pending, 1.0).seq), 1.0)
    read = ask(pending)
    pending.expire(LATE)
    assert "last failure" not in str(read.future.exception())
