"""The limits on the bytes of gRPC calls, in virtual time."""

import asyncio
from collections.abc import Callable, Coroutine
from types import SimpleNamespace
from typing import Any

import grpc.aio
import pytest

from parti_common.streams.frame_stream import WRITE_STALL_MS
from parti_common.tasks import stop_tasks
from parti_proto import app_pb2
from parti_shard.errors import Executed, PartiError, Reason, refuse
from parti_sidecar.rpc.budget import SMALL_BYTES_MAX, Budget
from parti_sidecar.rpc.large_replies import LargeReplies
from parti_sidecar.rpc.large_requests import SEND_COUNTS_MS, LargeRequests
from tests.parti_operator.virtual_time import now_ms, run_virtual

MIB = 1 << 20
START_MS = 1_000_000  # of the virtual clock


def elapsed_ms() -> int:
    return now_ms() - START_MS


def virtual(test: Callable[[], Coroutine[Any, Any, None]]) -> Callable[[], None]:
    return lambda: run_virtual(test())


def call(peer: str = "a", remaining_s: float | None = None, request: object = None) -> Any:
    return SimpleNamespace(
        peer=lambda: peer,
        time_remaining=lambda: remaining_s,
        read=lambda: asyncio.sleep(0, request),
    )


@virtual
async def test_calls_wait_in_order_for_as_long_as_the_queue_moves() -> None:
    budget = Budget(2, "replies")

    async def begins_ms() -> int:
        share = await budget.take(call(), 1)
        asyncio.get_running_loop().call_later(8, budget.release, share)
        return elapsed_ms()

    assert await asyncio.gather(*(begins_ms() for _ in range(5))) == [0, 0, 8_000, 8_000, 16_000]


@virtual
async def test_a_full_budget_does_not_stop_another_connection() -> None:
    budget = Budget(1, "replies")
    await budget.take(call("never reads"), 1)
    await budget.take(call("reads"), 1)
    assert elapsed_ms() == 0


@virtual
async def test_a_stalled_call_is_refused_and_its_retry_is_served() -> None:
    budget = Budget(1, "replies")
    await budget.take(call(), 1)
    with pytest.raises(PartiError, match="replies fill their limit") as raised:
        await budget.take(call(), 1)
    assert raised.value.failure.reason is Reason.OVERLOADED
    await budget.take(call(), 1)
    assert elapsed_ms() == WRITE_STALL_MS


@virtual
async def test_a_waiting_call_fails_as_not_executed_before_its_deadline() -> None:
    budget = Budget(1, "replies")
    await budget.take(call(), 1)
    with pytest.raises(PartiError) as raised:
        await budget.take(call(remaining_s=2), 1)
    failure = raised.value.failure
    assert (failure.reason, failure.executed) == (Reason.DEADLINE_EXCEEDED, Executed.NO)
    assert 1_800 < elapsed_ms() < 2_000


@virtual
async def test_cancelled_calls_leave_nothing_behind() -> None:
    budget = Budget(1, "replies")
    first = await budget.take(call(), 1)
    waiting = tuple(asyncio.create_task(budget.take(call(), 1)) for _ in range(2))
    await asyncio.sleep(1)
    budget.release(first)  # so one waiter is cancelled just after it is granted
    await stop_tasks(waiting)
    assert (budget._held_bytes, budget._connections, budget._queued) == (0, {}, {})


@virtual
async def test_a_small_reply_does_not_wait() -> None:
    replies = LargeReplies(MIB, "replies")
    await replies.when_it_fits(call(), lambda: ("large", MIB))
    assert await replies.for_reply(call(), lambda: ("small", SMALL_BYTES_MAX)) == "small"


@virtual
async def test_a_watch_compacted_while_waiting_fails_and_frees_its_share() -> None:
    replies = LargeReplies(MIB, "replies")
    kept = [("changes", MIB)]
    with pytest.raises(PartiError, match="gone"):
        await replies.when_it_fits(
            call(), lambda: kept.pop() if kept else refuse(Reason.COMPACTED, "gone")
        )
    assert replies._budget._held_bytes == 0


async def read_without_answers(rpc: str, count: int, size_bytes: int) -> None:
    read = LargeRequests().readers[rpc]
    request = app_pb2.SendRequest(payload=bytes(size_bytes))
    for _ in range(count):
        assert await read(call(request=request)) is request


@virtual
async def test_large_messages_wait_only_briefly_for_slow_handlers() -> None:
    await read_without_answers("Router.Send", 33, MIB)
    assert elapsed_ms() == SEND_COUNTS_MS


@virtual
async def test_large_writes_wait_until_earlier_ones_are_answered() -> None:
    for rpc in ("KV.Put", "KV.CompareAndSet", "KV.Txn"):
        with pytest.raises(PartiError, match="pending writes"):
            await read_without_answers(rpc, 9, MIB)


@virtual
async def test_requests_count_with_their_real_size() -> None:
    await read_without_answers("KV.Put", 1_000, SMALL_BYTES_MAX // 2)
    await read_without_answers("KV.Put", 100, SMALL_BYTES_MAX * 2)
    assert elapsed_ms() == 0


@virtual
async def test_calls_without_a_request_are_refused_and_free_their_room() -> None:
    read = LargeRequests().readers["KV.Put"]
    for _ in range(9):
        with pytest.raises(PartiError, match="before its request"):
            await read(call(request=grpc.aio.EOF))
