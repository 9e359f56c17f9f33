"""No work of a Python program begins after its lease or lock, wherever the program is paused."""

import asyncio
import contextlib
import functools
import itertools
from types import SimpleNamespace

import pytest

import parti
from parti.feeds import Feed
from parti.nats import consume
from parti.testing import FakeSidecar
from tests.feeds.memory import Memory
from tests.feeds.servers import running
from tests.leases.forms import FORMS, THREADS, concurrency_of, waits_for_threads
from tests.leases.pauses import BACKLOG, LEASE_MS, LeaseStory, run, sweep
from tests.support.waiting import until

HOUR_MS = 3_600_000
OFFSETS_MS = [0, 1_000, HOUR_MS, -HOUR_MS]


def worker_of(form, work, sidecar, **options):
    options |= {"concurrency": concurrency_of(form), "blocked_after": None}
    return parti.Worker(FORMS[form](work), sidecar.address, **options)


def is_busy(form, work):
    return len(work.begun) >= (THREADS if waits_for_threads(form) else 1)


@contextlib.asynccontextmanager
async def messages(form, work, sidecar, client):
    async with worker_of(form, work, sidecar):
        sends = (client.send(partition=0, payload=each, timeout=3600) for each in BACKLOG)
        replies = asyncio.gather(*sends)
        yield lambda: is_busy(form, work) and sidecar.running_count == len(BACKLOG)
        assert [reply.payload for reply in await replies] == BACKLOG
    assert sorted(work.begun) == BACKLOG
    assert set(work.decorated.values()) <= {1}


@contextlib.asynccontextmanager
async def feed(form, work, sidecar, _client):
    source = Memory()
    for each in BACKLOG:
        source.add(each.decode(), each.decode())
    async with worker_of(form, work, sidecar, sources=[Feed(source)]):
        yield lambda: is_busy(form, work) and source.given >= len(BACKLOG)


@contextlib.asynccontextmanager
async def running_item(function, work, sidecar, client):
    await client.items("set").add("one")
    worker = parti.Worker(address=sidecar.address, blocked_after=None)
    worker.each("set")(function)
    async with worker:
        yield lambda: work.begun


def item(work, sidecar, client):
    async def steps(_item):
        for each in BACKLOG:
            await work.coroutine(SimpleNamespace(payload=each))
            await asyncio.sleep(0)

    return running_item(steps, work, sidecar, client)


@contextlib.asynccontextmanager
async def consumer(nats, prefixes, work, sidecar, client):
    prefix = next(prefixes)  # a new consumer reads the whole stream

    async def handle(record):
        await work.coroutine(SimpleNamespace(payload=record.data))

    async def records(one):
        await consume(one, "S", "S.one", handle, prefix=prefix, servers=nats.address)

    async with running_item(records, work, sidecar, client) as is_queued:
        yield is_queued


async def fill_stream(nats):
    """Create the backlog. In a story, a pause would make this connection time out."""
    await nats.call("STREAM.CREATE", "S", {"name": "S", "subjects": ["S.>"], "storage": "memory"})
    await nats.publish("S.one", *map(bytes.decode, BACKLOG))


HOLDERS = {
    **{form: functools.partial(messages, form) for form in FORMS},
    "feed of a coroutine": functools.partial(feed, "coroutine"),
    "feed of a generator": functools.partial(feed, "generator"),
    "item": item,
}


@pytest.mark.parametrize("holder", HOLDERS)
def test_a_backlog_waits_for_the_next_lease(holder):
    run(LeaseStory(HOLDERS[holder]))


@pytest.mark.slow_cases
@pytest.mark.parametrize("ahead_ms", OFFSETS_MS[::-1])
@pytest.mark.parametrize("unread", [20, 1])
def test_leases_that_are_read_late_end_on_time(ahead_ms, unread):
    run(LeaseStory(HOLDERS["coroutine"], ahead_ms, unread))


def marked(holder, ahead_ms):
    is_quick = (holder, ahead_ms) == ("coroutine", 1_000)
    return pytest.param(holder, ahead_ms, marks=pytest.mark.slow if is_quick else pytest.mark.long)


@pytest.mark.timeout(600)
@pytest.mark.parametrize(
    ("holder", "ahead_ms"),
    [
        *(marked(holder, 0) for holder in HOLDERS),
        *(marked("coroutine", ahead_ms) for ahead_ms in OFFSETS_MS[1:]),
    ],
)
def test_no_pause_lets_work_begin_after_the_lease(holder, ahead_ms):
    sweep(LeaseStory(HOLDERS[holder], ahead_ms))


@pytest.mark.long
@pytest.mark.external
@pytest.mark.timeout(600)
def test_no_pause_lets_a_consumer_begin_a_record_after_the_lease(tmp_path):
    with running("nats", tmp_path) as nats:
        asyncio.run(fill_stream(nats))
        prefixes = (f"app{number}" for number in itertools.count())
        sweep(LeaseStory(functools.partial(consumer, nats, prefixes)))


async def lock_story(clocks):
    """Wait for a lock, renew it once, and then let time pass while the event loop is blocked."""
    async with FakeSidecar() as sidecar, parti.Client(sidecar.address) as client:
        store = sidecar.store

        def check():
            held = lock.held  # a pause in here comes before the comparison
            store.sweep()
            assert not held or store.store.lock(b"lock").value == b"waiter"

        await (first := client.lock("lock", ttl=3600)).acquire()
        lock = client.lock("lock", value="waiter", ttl=LEASE_MS / 1000)
        acquiring = asyncio.ensure_future(lock.acquire())
        await until(lambda: acquiring.done() or store.store.lock(b"lock").waiting)
        await first.release()
        with contextlib.suppress(parti.NotExecuted):  # its session has expired in the queue
            await acquiring
        assert lock.held or clocks.has_paused
        if lock.held:
            session, until_ms = lock._session, lock._session.until_ms
            clocks.advance(LEASE_MS // 2)
            await until(lambda: session.until_ms > until_ms or lock.lost.is_set())
        for _ in range(25):
            check()
            clocks.advance(LEASE_MS // 20)
        assert not lock.held
        await lock.release()


@pytest.mark.slow
def test_no_pause_lets_a_lock_count_as_held_after_its_session():
    sweep(lock_story)
