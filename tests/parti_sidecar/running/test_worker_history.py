"""What a sidecar remembers of its workers, and how it observes a frozen one's connection."""

import asyncio
import socket
from contextlib import asynccontextmanager

import pytest
import uvloop

from parti_shard.owner.departure import Departure
from parti_shard.owner.loading import Loading
from parti_sidecar.running.worker_connection import WorkerConnection, duplicate_connection
from parti_sidecar.running.worker_history import LISTED_MAX, WATCHED_MAX, WorkerHistory
from tests.support.waiting import until


def connected(family):
    if family == socket.AF_UNIX:
        return socket.socketpair()
    with socket.create_server(("127.0.0.1", 0)) as server:
        theirs = socket.create_connection(server.getsockname())
        return server.accept()[0], theirs


@asynccontextmanager
async def dropped(family, unread=b"", on_end=lambda: None):
    """Yield the history after a silent worker was dropped, and that worker's socket."""
    loop, history = asyncio.get_running_loop(), WorkerHistory(lambda: 7)
    ours, theirs = connected(family)
    transport, _ = await loop.connect_accepted_socket(asyncio.Protocol, ours)
    closed = loop.create_future()
    history.attached(1, "w")
    history.watch(1, duplicate_connection(transport, closed), on_end, is_silent=True)
    transport.write(unread)
    transport.abort()
    closed.set_result(None)
    theirs.setblocking(False)
    try:
        await until(lambda: ours.fileno() < 0)
        yield history, theirs
    finally:
        theirs.close()
        history.close()


@pytest.mark.parametrize("family", [socket.AF_UNIX, socket.AF_INET])
@pytest.mark.parametrize("unread", [b"", bytes(4 << 20)], ids=["idle", "full"])
async def test_a_worker_is_frozen_until_it_closes_its_end(family, unread):
    async with dropped(family, unread) as (history, theirs):
        # A worker that wakes up can write any amount before it reads.
        await asyncio.get_running_loop().sock_sendall(theirs, bytes(4 << 20))
        assert history.report().frozen
        theirs.close()
        await until(lambda: not history.is_frozen)


@pytest.mark.parametrize("run", [asyncio.run, uvloop.run], ids=["asyncio", "uvloop"])
@pytest.mark.parametrize("family", [socket.AF_UNIX, socket.AF_INET])
@pytest.mark.parametrize("unread", [b"", b"a message"])
@pytest.mark.parametrize("written_bytes", [0, 9, 100_000])
def test_a_worker_that_writes_and_exits_is_not_frozen(run, family, unread, written_bytes):
    """An exit with unread input resets the connection."""

    async def check():
        async with dropped(family, unread) as (history, theirs):
            await until(lambda: history._silent._is_reading)
            theirs.send(bytes(written_bytes))
            theirs.close()
            await until(lambda: not history.is_frozen)

    run(check())


@pytest.mark.parametrize("family", [socket.AF_UNIX, socket.AF_INET])
async def test_a_worker_that_wakes_up_finds_its_stream_ended_and_may_attach_again(family):
    async with dropped(family) as (history, theirs):
        assert await asyncio.wait_for(asyncio.get_running_loop().sock_recv(theirs, 1), 30) == b""
        assert history.is_frozen
        history.attached(2, "w")
        assert not history.is_frozen


async def test_the_end_of_a_dropped_worker_is_reported_after_the_next_has_attached():
    ends = []
    async with dropped(socket.AF_UNIX, on_end=lambda: ends.append(1)) as (history, theirs):
        history.attached(2, "w")
        assert not ends
        theirs.close()
        await until(lambda: ends == [1])


async def test_only_the_newest_connections_are_watched():
    history, closed = WorkerHistory(lambda: 7), asyncio.get_running_loop().create_future()
    connections = [WorkerConnection(socket.socket(), closed) for _ in range(WATCHED_MAX + 1)]
    for worker, connection in enumerate(connections):
        history.watch(worker, connection, pytest.fail, is_silent=False)
    assert [each.is_open for each in connections] == [False] + [True] * WATCHED_MAX
    history.close()
    assert not any(each.is_open for each in connections)


def test_a_worker_counts_as_attached_until_it_has_left():
    history = WorkerHistory(lambda: 7)
    assert not history.report().attached
    history.attached(1, "old")
    history.attached(2, "new")
    history.left(1, "old", Departure(reason="replaced"))
    assert history.report().attached
    history.left(2, "new", Departure(reason="it stopped"))
    assert not history.report().attached


async def test_a_replaced_worker_says_nothing_about_its_successor():
    async with dropped(socket.AF_UNIX) as (history, theirs):
        history.attached(2, "new")
        history.left(1, "old", Departure(reason="replaced"))
        loop = asyncio.get_running_loop()
        transport, _ = await loop.connect_accepted_socket(asyncio.Protocol, theirs.dup())
        connection = duplicate_connection(transport, loop.create_future())
        transport.abort()
        history.watch(1, connection, lambda: None, is_silent=True)
        assert not history.is_frozen
        assert history.report().left_unix_ms == 0


def test_a_loss_stays_known_after_the_next_worker_has_come_and_left(caplog):
    history = WorkerHistory(lambda: 7)
    history.attached(1, "w")
    loading = Loading(frozenset(range(LISTED_MAX + 5)), frozenset({900}))
    history.left(1, "w", Departure(reason="gone", is_lost=True, loading=loading))
    assert history.report().lost
    [logged] = [each.parti_values for each in caplog.records if each.levelname == "WARNING"]
    assert (logged["preparing"], logged["starting"][-10:]) == ("900", "and 5 more")
    history.attached(2, "w")
    history.left(2, "w", Departure(reason="drained"))
    report = history.report()
    assert (report.lost, report.left_unix_ms, report.lost_unix_ms) == (False, 7, 7)
    assert (report.cause, list(report.loading)) == ("gone", list(range(LISTED_MAX)))
