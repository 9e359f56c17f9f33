"""A worker's lifespan encloses its serving, and its errors end the worker."""

import asyncio
import signal
import sys
from contextlib import asynccontextmanager, nullcontext, suppress

import pytest

from parti import Client, Worker, WorkerReplaced
from parti import _limits as limits
from tests.parti.recording import echo
from tests.support.waiting import until


class Story(list):
    """Records what a worker does, in order."""

    def worker(self, sidecar, lifespan=None, handler=echo, **options):
        async def assigned(_partition, _epoch):
            self.append("assigned")

        async def revoked(_partition, _epoch):
            await asyncio.sleep(0)
            self.append("revoked")

        options |= {"on_assigned": assigned, "on_revoked": revoked}
        return Worker(handler, sidecar.address, lifespan=lifespan or self.lifespan, **options)

    @asynccontextmanager
    async def lifespan(self):
        await asyncio.sleep(0.01)
        self.append("entered")
        yield "pool"
        self.append("left")  # without `finally`, as FastAPI's manual writes it

    async def hang(self, _message=None):
        self.append("hangs")
        try:
            await asyncio.Future()
        finally:
            self.append("cancelled")


WHOLE = ["entered", *8 * ["assigned"], *8 * ["revoked"], "left"]


@pytest.fixture
def story():
    return Story()


async def test_it_encloses_all_callbacks_and_handlers_reach_its_value(sidecar, story):
    worker = story.worker(sidecar, handler=lambda _: worker.resources)
    with pytest.raises(RuntimeError, match="has not entered"):
        _ = worker.resources
    async with worker, Client(sidecar.address) as client:
        assert (await client.send(key="a", payload="")).payload == b"pool"
        await sidecar.wait_started()
    assert story == WHOLE


async def test_it_is_left_normally_after_partitions_were_cut_off(sidecar, story):
    worker = story.worker(sidecar, handler=story.hang, drain_timeout=0.01)
    async with Client(sidecar.address) as client:
        async with worker:
            sent = asyncio.create_task(client.send(key="a", payload=""))
            await until(lambda: "hangs" in story)
        sent.cancel()
        await asyncio.gather(sent, return_exceptions=True)
    assert story[-1] == "left"
    assert ("cancelled" in story, story.count("revoked")) == (True, 8)


async def test_it_cannot_suppress_the_error_of_the_worker(sidecar, story):
    @asynccontextmanager
    async def lifespan():
        with suppress(BaseException):
            yield

    running = asyncio.create_task(story.worker(sidecar, lifespan).run())
    await sidecar.wait_started()
    async with Worker(echo, sidecar.address):
        with pytest.raises(WorkerReplaced):
            await running


@pytest.mark.parametrize("form", ["run", "block", "ready"])
@pytest.mark.parametrize("error", [OSError, asyncio.CancelledError])
async def test_a_failed_entry_ends_the_worker_before_it_attaches(sidecar, story, form, error):
    @asynccontextmanager
    async def lifespan():
        raise error("no pool")
        yield

    async def block():
        async with worker:
            await (worker.ready() if form == "ready" else asyncio.Future())

    worker = story.worker(sidecar, lifespan)
    with pytest.raises(OSError if error is OSError else RuntimeError, match=r"no pool|cancelled"):
        await (worker.run() if form == "run" else block())
    assert (story, worker.counts.attaches) == ([], 0)


async def test_a_failed_exit_is_raised(sidecar, story):
    @asynccontextmanager
    async def lifespan():
        yield
        raise OSError("not flushed")

    with pytest.raises(OSError, match="not flushed"):
        async with story.worker(sidecar, lifespan):
            await sidecar.wait_started()


async def test_a_failed_background_task_ends_the_worker_before_the_exit(sidecar, story):
    async def fail():
        await sidecar.wait_started()
        raise OSError("no refresh")

    @asynccontextmanager
    async def lifespan():
        story.append("entered")
        try:
            async with asyncio.TaskGroup() as tasks:
                tasks.create_task(fail())
                yield
        finally:
            story.append("left")

    with pytest.RaisesGroup(OSError):
        await story.worker(sidecar, lifespan).run()
    assert story == WHOLE


async def test_a_stop_cancels_an_entry_that_hangs(sidecar, story):
    @asynccontextmanager
    async def lifespan():
        yield await story.hang()

    async with story.worker(sidecar, lifespan):
        await until(lambda: story)
    assert story == ["hangs", "cancelled"]


async def test_a_worker_that_was_stopped_first_does_not_enter(sidecar, story):
    worker = story.worker(sidecar, lambda: story.append("called"))
    await worker.stop()
    await worker.run()
    assert story == []


async def test_the_drain_timeout_does_not_cut_the_exit_short(sidecar, caplog):
    left = []

    @asynccontextmanager
    async def lifespan():
        yield
        await asyncio.sleep(0.05)
        left.append(True)

    await sidecar.stop()  # so the worker has nothing to hand over
    async with Worker(echo, sidecar.address, lifespan=lifespan, drain_timeout=0.02):
        await until(lambda: "detached" in caplog.text)
    assert left
    await sidecar.start()


async def test_an_exit_that_hangs_is_cancelled(sidecar, story, monkeypatch):
    monkeypatch.setattr(limits, "LIFESPAN_EXIT_MS_MAX", 10)

    @asynccontextmanager
    async def lifespan():
        yield
        await story.hang()

    with pytest.raises(TimeoutError, match=r"lifespan did not end within 0\.01 s"):
        async with story.worker(sidecar, lifespan):
            await sidecar.wait_started()
    assert story[-1] == "cancelled"


def test_what_cannot_be_a_lifespan_is_refused_at_once():
    async def undecorated():
        yield

    for wrong in (undecorated, echo, "pool"):
        with pytest.raises(TypeError, match="asynccontextmanager"):
            Worker(echo, lifespan=wrong)
    Worker(echo, lifespan=nullcontext("pool"))
    with pytest.raises(RuntimeError, match="has no `lifespan`"):
        _ = Worker(echo).resources


SCRIPT = """
import asyncio, contextlib, sys, parti

@contextlib.asynccontextmanager
async def lifespan():
    print(type(asyncio.get_running_loop()).__module__, flush=True)
    yield
    print("leaves", flush=True)
    await asyncio.sleep(int(sys.argv[2]))

parti.Worker(print, sys.argv[1], lifespan=lifespan).run_forever()
"""


@pytest.mark.process
@pytest.mark.parametrize("exit_s", [0, 600])
async def test_run_forever_keeps_uvloop_and_a_second_signal_ends_the_exit(sidecar, exit_s):
    command = (sys.executable, "-c", SCRIPT, sidecar.address, str(exit_s))
    process = await asyncio.create_subprocess_exec(*command, stdout=asyncio.subprocess.PIPE)
    try:
        assert await process.stdout.readline() == b"uvloop\n"
        await sidecar.wait_started()
        process.send_signal(signal.SIGTERM)
        assert await process.stdout.readline() == b"leaves\n"
        if exit_s:
            process.send_signal(signal.SIGTERM)
        assert await process.wait() == 0
    finally:
        with suppress(ProcessLookupError):
            process.kill()
        await process.wait()
