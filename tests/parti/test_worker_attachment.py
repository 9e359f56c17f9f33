"""How a worker attaches, reattaches, hands over and stops."""

import asyncio
import contextlib
from collections.abc import Awaitable, Callable

import pytest

from parti import (
    Client,
    HandlerFailed,
    Message,
    NotExecuted,
    Reason,
    UnknownOutcome,
    Worker,
    WorkerReplaced,
)
from parti import _limits as limits
from parti._serving.attachment import closed_error
from parti.testing import FakeSidecar
from parti_proto import app_pb2, errors_pb2
from tests.parti.recording import Recorder, echo

Eventually = Callable[[Callable[[], bool]], Awaitable[None]]


@pytest.fixture
def recorder() -> Recorder:
    return Recorder()


async def test_lost_sidecar_cancels_everything_and_the_worker_comes_back(
    sidecar: FakeSidecar, recorder: Recorder
) -> None:
    async with recorder.worker(sidecar) as worker, Client(sidecar.address) as client:
        await sidecar.wait_started()
        sent = asyncio.create_task(client.send(partition=0, payload=b"a"))
        await sidecar.wait_until(lambda: sidecar.running_count == 1, 5)
        await sidecar.stop()
        with pytest.raises(UnknownOutcome):
            await sent
        await sidecar.start()
        await sidecar.wait_started()
        recorder.go.set()
        assert (await client.send(partition=0, payload=b"b")).epoch == 2
        assert worker.counts.attaches == 2
    mine = [one for one in recorder.events if one.split()[1].startswith("0")]
    assert mine[:5] == [
        *["assigned 0 1", "enter 0:a", "cancelled 0:a", "revoked 0 1", "assigned 0 2"]
    ]


async def test_stop_hands_everything_over_after_finishing(
    sidecar: FakeSidecar, recorder: Recorder
) -> None:
    before = asyncio.all_tasks()
    async with Client(sidecar.address) as client:
        worker = recorder.worker(sidecar)
        async with worker:
            sent = asyncio.create_task(client.send(partition=0, payload=b"a"))
            await sidecar.wait_until(lambda: sidecar.running_count == 1, 5)
            stopping = asyncio.create_task(worker.stop())
            recorder.go.set()
            await stopping
        assert (await sent).payload == b"a"
        assert sum("revoked" in one for one in recorder.events) == 8
    left = {task for task in asyncio.all_tasks() - before if task.get_name().startswith("parti-")}
    assert left == set()


async def test_stop_cuts_off_what_does_not_end_in_time(
    sidecar: FakeSidecar, recorder: Recorder
) -> None:
    async def slow_revoke(partition: int, epoch: int) -> None:
        await asyncio.sleep(0.02)
        await recorder.on_revoked(partition, epoch)

    async with Client(sidecar.address) as client:
        async with Worker(
            recorder.handle, sidecar.address, on_revoked=slow_revoke, drain_timeout=0.05
        ):
            sent = asyncio.create_task(client.send(partition=0, payload=b"a"))
            await sidecar.wait_until(lambda: sidecar.running_count == 1, 5)
        assert "cancelled 0:a" in recorder.events
        assert sum("revoked" in one for one in recorder.events) == 8
        with pytest.raises(UnknownOutcome):
            await sent


async def test_worker_cut_off_twice_leaves_no_handler_running(
    sidecar: FakeSidecar, recorder: Recorder
) -> None:
    """This happens when the drain timeout expires for both `run` and a concurrent `stop`."""
    async with Client(sidecar.address) as client, recorder.worker(sidecar) as worker:
        await sidecar.wait_started()
        sent = asyncio.create_task(client.send(partition=0, payload=b"a"))
        await sidecar.wait_until(lambda: sidecar.running_count == 1, 5)
        for _ in range(3):  # the first signal only starts a graceful stop
            worker._signalled()
            await asyncio.sleep(0)
        await worker.stop()
        assert recorder.running == 0
        with pytest.raises(UnknownOutcome):
            await sent


async def test_run_ends_when_stopped(sidecar: FakeSidecar) -> None:
    worker = Worker(echo, sidecar.address)
    running = asyncio.create_task(worker.run())
    await sidecar.wait_started()
    await worker.stop()
    await running
    with pytest.raises(RuntimeError, match="runs once"):
        await worker.run()


async def test_run_that_was_stopped_before_it_started_returns(sidecar: FakeSidecar) -> None:
    worker = Worker(echo, sidecar.address)
    readying = asyncio.create_task(worker.ready())
    await asyncio.sleep(0)
    running = asyncio.create_task(worker.run())
    await worker.stop()
    async with asyncio.timeout(5):
        await running
        with pytest.raises(NotExecuted, match="is not running"):
            await readying
    assert worker.counts.attaches == 0


async def test_ready_waits_for_a_run_that_is_about_to_begin(sidecar: FakeSidecar) -> None:
    worker = Worker(echo, sidecar.address)
    running = asyncio.create_task(worker.run())
    await worker.ready(5)
    await worker.stop()
    await running
    with pytest.raises(NotExecuted, match="not running"):
        await worker.ready(5)


async def test_cancelled_run_hands_over(sidecar: FakeSidecar, recorder: Recorder) -> None:
    running = asyncio.create_task(recorder.worker(sidecar).run())
    await sidecar.wait_started()
    running.cancel()
    with pytest.raises(asyncio.CancelledError):
        await running
    assert sum("revoked" in one for one in recorder.events) == 8


async def test_run_cancelled_again_cuts_off(
    sidecar: FakeSidecar, recorder: Recorder, eventually: Eventually
) -> None:
    async with Client(sidecar.address) as client:
        running = asyncio.create_task(recorder.worker(sidecar).run())
        await sidecar.wait_started()
        sent = asyncio.create_task(client.send(partition=0, payload=b"a"))
        await eventually(lambda: recorder.running == 1)
        running.cancel()
        await eventually(lambda: "revoked 1 1" in recorder.events)  # idle partitions leave at once
        assert recorder.running == 1
        running.cancel()
        with pytest.raises(asyncio.CancelledError):
            await running
        with pytest.raises(UnknownOutcome):
            await sent
        await eventually(lambda: recorder.running == 0)


async def test_permanent_refusal_stops_the_worker() -> None:
    async with FakeSidecar(protocol_version=99) as sidecar:
        with pytest.raises(NotExecuted) as caught:
            await Worker(echo, sidecar.address).run()
    assert caught.value.reason is Reason.PROTOCOL_VERSION


async def test_bug_in_a_runner_ends_the_worker(
    sidecar: FakeSidecar, monkeypatch: pytest.MonkeyPatch
) -> None:
    worker = Worker(echo, sidecar.address)
    running = asyncio.create_task(worker.run())
    await sidecar.wait_started()
    attachment = worker._attachment
    assert attachment is not None

    def broken(*_: object) -> None:
        raise ZeroDivisionError

    monkeypatch.setattr(attachment.outbox, "succeed", broken)
    async with Client(sidecar.address, retry=False) as client:
        with pytest.raises(UnknownOutcome):
            await client.send(partition=0)
    with pytest.raises(ZeroDivisionError):
        await running


async def test_worker_waits_for_a_sidecar_that_is_not_there_yet(sidecar: FakeSidecar) -> None:
    await sidecar.stop()
    async with Worker(echo, sidecar.address) as worker:
        with pytest.raises(NotExecuted):
            await worker.ready(0.05)
        await sidecar.start()
        await worker.ready(5)


async def test_replaced_worker_ends_with_the_reason(sidecar: FakeSidecar) -> None:
    first = asyncio.create_task(Worker(echo, sidecar.address).run())
    await sidecar.wait_started()
    async with Worker(echo, sidecar.address), Client(sidecar.address) as client:
        with pytest.raises(WorkerReplaced, match=r"another worker has attached.*run one") as caught:
            await first
        assert caught.value.reason is Reason.CONFLICT
        assert (await client.send(partition=0)).epoch == 2


def test_the_close_reason_becomes_an_error_and_defaults_to_replaced() -> None:
    old = app_pb2.SidecarFrame(closed="replaced by b")
    assert isinstance(closed_error(old), WorkerReplaced)
    other = app_pb2.SidecarFrame(closed="too slow", closed_reason=errors_pb2.REASON_OVERLOADED)
    error = closed_error(other)
    assert not isinstance(error, WorkerReplaced)
    assert error.reason is Reason.OVERLOADED
    assert "too slow" in error.message


async def test_same_epoch_assigned_twice_ends_the_attachment(
    sidecar: FakeSidecar, eventually: Eventually
) -> None:
    async with Worker(echo, sidecar.address) as worker:
        await sidecar.wait_started()
        stream = sidecar._worker
        assert stream is not None
        stream.send(
            app_pb2.SidecarFrame(assign=[app_pb2.Assign(partition=0, epoch=1, partitions=1)])
        )
        await eventually(lambda: worker.counts.attaches == 2)


async def test_runner_exits_when_the_loop_shuts_down(
    sidecar: FakeSidecar,
    recorder: Recorder,
    monkeypatch: pytest.MonkeyPatch,
    eventually: Eventually,
) -> None:
    monkeypatch.setattr(limits, "CLOSE_MS_MAX", 50)
    monkeypatch.setattr(
        "parti._serving.lanes.Crash.awaited", False
    )  # a loop shutdown cancels that wait too
    worker = Worker(recorder.handle, sidecar.address, drain_timeout=0.05)
    async with worker, Client(sidecar.address) as client:
        sending = asyncio.create_task(client.send(partition=0))
        await eventually(lambda: recorder.running == 1)
        runners = [one for one in asyncio.all_tasks() if one.get_name() == "parti-worker-runner"]
        for runner in runners:
            runner.cancel()  # as asyncio.run does when the program ends
        async with asyncio.timeout(5):
            await asyncio.wait(runners)
    with pytest.raises(UnknownOutcome):
        await sending


async def test_a_handler_that_cancels_its_task_fails_only_its_message(sidecar: FakeSidecar) -> None:
    async def handle(message: Message) -> str:
        task = asyncio.current_task()
        if message.payload:
            task.cancel()
            await asyncio.Event().wait()
        return f"{task.cancelling()} cancellations"

    async with Worker(handle, sidecar.address), Client(sidecar.address) as client:
        with pytest.raises(HandlerFailed, match="CancelledError"):
            await client.send(partition=0, payload=b"cancel")
        assert (await client.send(partition=0)).payload == b"0 cancellations"


async def test_runner_is_reusable_after_a_handler_swallowed_its_cancellation(
    sidecar: FakeSidecar, recorder: Recorder, eventually: Eventually
) -> None:
    async def handle(message: Message) -> None:
        if message.partition == 1:
            raise asyncio.CancelledError
        with contextlib.suppress(asyncio.CancelledError):
            await recorder.handle(message)

    async with Worker(handle, sidecar.address), Client(sidecar.address) as client:
        await sidecar.wait_started()
        sent = asyncio.create_task(client.send(partition=0))
        await eventually(lambda: recorder.running == 1)
        sidecar.cut_off(0)
        with pytest.raises(UnknownOutcome):
            await sent
        for _ in range(3):
            with pytest.raises(HandlerFailed, match="CancelledError"):
                await client.send(partition=1, timeout=5)


async def test_runners_of_a_lost_attachment_end(
    sidecar: FakeSidecar, recorder: Recorder, eventually: Eventually
) -> None:
    async with recorder.worker(sidecar), Client(sidecar.address) as client:
        sends = [asyncio.create_task(client.send(partition=n)) for n in range(8)]
        await eventually(lambda: recorder.running == 8)
        runners = [one for one in asyncio.all_tasks() if one.get_name() == "parti-worker-runner"]
        await sidecar.stop()
        await eventually(lambda: all(one.done() for one in runners))
        await asyncio.gather(*sends, return_exceptions=True)


async def test_closing_worker_accepts_no_new_assignment(
    sidecar: FakeSidecar, recorder: Recorder, eventually: Eventually
) -> None:
    async with recorder.worker(sidecar) as worker, Client(sidecar.address) as client:
        await sidecar.wait_started()
        await sidecar.revoke(5)
        sent = asyncio.create_task(client.send(partition=0))
        await eventually(lambda: recorder.running == 1)
        stopping = asyncio.create_task(worker.stop())
        await eventually(lambda: len(worker.partitions) == 0)
        with pytest.raises(TimeoutError):
            await sidecar.assign(5, 0.05)
        recorder.go.set()
        await stopping
        await sent
    assert "assigned 5 2" not in recorder.events


async def test_stop_before_the_welcome_still_hands_over(
    sidecar: FakeSidecar, eventually: Eventually
) -> None:
    worker = Worker(echo, sidecar.address)
    running = asyncio.create_task(worker.run())
    await eventually(lambda: worker._attachment is not None)
    assert worker._attachment is not None
    assert not worker._attachment.welcomed
    async with asyncio.timeout(5):
        await worker.stop()
    await running
