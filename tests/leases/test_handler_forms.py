"""Every form of handler is checked just before its code begins, and none begins twice."""

import asyncio
import functools
import threading

import pytest

import parti
from parti import _limits as limits
from parti._serving.lease import Lease
from parti._values import boottime_ms
from parti.testing import FakeSidecar
from parti_proto import app_pb2
from tests.leases.forms import FORMS, RETURNED, THREADS, Work, concurrency_of, waits_for_threads
from tests.leases.pauses import BACKLOG
from tests.support.waiting import until

DEFERRED = ["decorated coroutine", "decorated async generator", *RETURNED]


@pytest.fixture
async def sidecar(monkeypatch):
    monkeypatch.setattr(limits, "HANDLER_THREADS", THREADS)
    async with FakeSidecar(partitions=2) as fake:
        yield fake


@pytest.fixture
async def client(sidecar):
    async with parti.Client(sidecar.address) as opened:
        yield opened


@pytest.fixture
def lease_waits(monkeypatch):
    """The messages whose tasks have begun to wait for the lease."""
    messages, wait = [], Lease.wait

    async def recorded(lease, message):
        messages.append(message)
        await wait(lease, message)

    monkeypatch.setattr(Lease, "wait", recorded)
    return messages


def send_all(client, payloads=BACKLOG, partition=0):
    sends = (client.send(partition=partition, payload=each, timeout=60) for each in payloads)
    return asyncio.gather(*sends)


@pytest.mark.parametrize("form", FORMS)
async def test_a_move_passes_on_the_calls_that_have_not_begun(sidecar, client, form):
    work, running = Work(), THREADS if waits_for_threads(form) else 1
    async with parti.Worker(
        FORMS[form](work), sidecar.address, concurrency=concurrency_of(form)
    ) as worker:
        replies = send_all(client)
        await until(lambda: len(work.begun) == running and sidecar.running_count == len(BACKLOG))
        if form in RETURNED:
            await until(lambda: len(work.decorated) == len(BACKLOG))
            running = len(BACKLOG)
        assignment = worker._attachment.assignments.by_partition[0]
        moving = asyncio.ensure_future(sidecar.move(0))
        await until(lambda: assignment.ending)
        work.gate.set()
        await moving
        epochs = sorted(reply.epoch for reply in await replies)
    assert epochs == [1] * running + [2] * (len(BACKLOG) - running)
    assert sorted(work.begun) == BACKLOG
    assert set(work.decorated.values()) <= {1}


async def test_a_generator_without_a_slot_leaves_at_a_move_or_its_deadline(sidecar, client):
    work = Work()
    async with parti.Worker(work.generator, sidecar.address, concurrency="free"):
        others = send_all(client, BACKLOG[:THREADS], partition=1)
        await until(lambda: len(work.begun) == THREADS)
        waiting = send_all(client, [b"moved"])
        with pytest.raises(parti.PartiError) as late:
            await client.send(partition=0, payload="late", timeout=0.05)
        assert late.value.reason is parti.Reason.DEADLINE_EXCEEDED
        await until(lambda: sidecar.running_count == THREADS + 1)
        await sidecar.move(0, timeout=30)
        work.gate.set()
        await others
        assert [reply.epoch for reply in await waiting] == [2]
    assert b"late" not in work.begun


@pytest.mark.parametrize("then", ["renewal", "cut-off"])
@pytest.mark.parametrize("form", DEFERRED)
async def test_the_code_behind_a_decorator_waits_for_the_lease(
    sidecar, client, lease_waits, form, then
):
    """The lease ends while the decorator runs, so the message can no longer be given back."""
    work = Work(on_decorated=lambda: worker._attachment.runners.prolong(0))
    work.gate.set()
    async with parti.Worker(FORMS[form](work), sidecar.address) as worker:
        reply = send_all(client, [b"a"])
        await until(lambda: lease_waits or work.begun)
        assert not work.begun
        if then == "renewal":
            sidecar.set_lease(60_000)
            await reply
        else:
            sidecar.cut_off(0)
            sidecar.set_lease(60_000)
            with pytest.raises(parti.UnknownOutcome):
                await reply
            await sidecar.assign(0)
    assert work.begun == ([b"a"] if then == "renewal" else [])
    assert work.decorated == {b"a": 1}


async def test_a_first_step_that_is_in_its_thread_does_not_begin_after_a_cut_off(
    sidecar, client, monkeypatch
):
    """A cancellation no longer reaches that step, and the lease is valid."""
    work, in_thread, may_continue = Work(), threading.Event(), Lease.may_continue

    def paused(lease, message):
        in_thread.set()
        assert work.gate.wait(60)
        return may_continue(lease, message)

    monkeypatch.setattr(Lease, "may_continue", paused)
    async with parti.Worker(work.generator, sidecar.address) as worker:
        reply = send_all(client, [b"a"])
        await until(in_thread.is_set)
        assignment = worker._attachment.assignments.by_partition[0]
        sidecar.cut_off(0)
        await until(lambda: assignment.cut)
        work.gate.set()
        with pytest.raises(parti.UnknownOutcome):
            await reply
        await sidecar.assign(0)
    assert not work.begun


@pytest.mark.parametrize("form", RETURNED)
async def test_a_handler_that_has_waited_in_an_overload_needs_the_lease(sidecar, client, form):
    work = Work()
    async with parti.Worker(FORMS[form](work), sidecar.address, concurrency="free") as worker:
        others = send_all(client, BACKLOG[:THREADS])
        await until(lambda: len(work.begun) == THREADS)
        slots, runners = worker._threads.slots, worker._attachment.runners
        slots.backlog.missed(1)
        waiting = send_all(client, [b"waits"])
        await until(lambda: slots._waiting)
        runners.prolong(0)
        work.gate.set()
        await until(lambda: runners._unleased or b"waits" in work.decorated)
        assert b"waits" not in work.decorated
        sidecar.set_lease(60_000)
        await asyncio.gather(others, waiting)
    assert work.decorated[b"waits"] == 1


@pytest.mark.parametrize("wraps", [False, True])
async def test_plain_answers_of_a_handler_pass_its_blocked_generators(sidecar, client, wraps):
    work = Work()

    def handle(message):
        return b"plain" if message.payload == b"ask" else work.generator(message)

    handler = functools.wraps(work.generator)(handle) if wraps else handle
    async with parti.Worker(handler, sidecar.address, concurrency="free"):
        streams = send_all(client)
        await until(lambda: len(work.begun) == THREADS)
        assert [reply.payload for reply in await send_all(client, [b"ask"])] == [b"plain"]
        work.gate.set()
        await streams


async def test_generators_that_cannot_be_called_return_their_slots(sidecar, client):
    handler = functools.partial(Work().generator, "one argument too many")
    async with parti.Worker(handler, sidecar.address):
        for each in BACKLOG:
            with pytest.raises(parti.HandlerFailed, match="TypeError"):
                await client.send(partition=0, payload=each)


async def test_no_thread_sees_a_new_lease_before_the_cancellations_of_its_frame(sidecar):
    async with parti.Worker(Work().function, sidecar.address) as worker:
        await sidecar.wait_started()
        attachment, seen = worker._attachment, []
        attachment.runners.prolong(0)
        cancel = attachment.assignments.cancel
        attachment.assignments.cancel = lambda *order: (
            seen.append(attachment.runners.lease_until_ms),
            cancel(*order),
        )
        lease = app_pb2.Lease(until_boottime_ms=boottime_ms() + 60_000)
        frame = app_pb2.SidecarFrame(lease=lease, cancel=[app_pb2.Cancel(partition=0, epoch=1)])
        attachment.received(frame.SerializeToString())
        assert seen == [0]
        assert attachment.runners.lease_until_ms == lease.until_boottime_ms


async def test_a_blocking_acquire_checks_the_lock_in_the_caller_s_thread(sidecar):
    """The caller's thread can continue long after the client's loop has acquired the lock."""

    def acquire():
        with parti.SyncClient(sidecar.address) as client:
            lock = client.lock("a")
            acquire_in_loop = lock._lock.acquire

            async def acquire_and_expire(**options):
                acquired = await acquire_in_loop(**options)
                lock._lock._session.until_ms = 0
                return acquired

            lock._lock.acquire = acquire_and_expire
            return lock.acquire()

    assert await asyncio.to_thread(acquire) is False
    assert not sidecar.store.store.lock(b"a").session
