"""The SDK under gevent and eventlet; each program runs as a process."""

from pathlib import Path

import pytest

from parti.testing import FakeSidecar
from tests.parti.embedded_programs import address, run

__all__ = ["address"]  # a fixture

GEVENT = """
import sys
from gevent import monkey; monkey.patch_all(thread=sys.argv[1] == "all")
if sys.argv[2] == "asyncio":
    sys.modules["uvloop"] = None
import gc, os, gevent, parti

beats = 0
def beat():
    global beats
    while True:
        gevent.sleep(0.01)
        beats += 1

gevent.spawn(beat)
for _ in range(5):
    with parti.SyncClient() as client:
        calls = [gevent.spawn(client.send, key=str(n), payload=str(n)) for n in range(100)]
        gevent.joinall(calls, raise_error=True)
        assert [call.value.payload for call in calls] == [b"%d" % n for n in range(100)]
        assert client.kv.put("a", "b") and client.kv.get("a").value == b"b"
        with client.lock("l") as lock:
            assert lock.held
        assert next(client.watch_table()).whole

def use(number):
    with parti.SyncClient() as client:
        client.send(key=str(number))

def open_files():
    gc.collect()
    return len(os.listdir("/proc/self/fd"))

before = open_files()
for _ in range(5):
    gevent.joinall([gevent.spawn(use, number) for number in range(8)], raise_error=True)
assert open_files() - before < 20, "each of 40 clients has left files open"
with parti.SyncClient() as client:
    before = beats
    client.send(partition=0, payload="slow")
    assert beats - before > 5, "the others stood still"
    with gevent.Timeout(0.1, False):
        client.send(partition=1, payload="never")
        raise SystemExit("it was not interrupted")
    assert client.send(partition=2, payload="x").payload == b"x"
print("done")
"""


@pytest.mark.slow
@pytest.mark.parametrize("loop", ["uvloop", "asyncio"])
@pytest.mark.parametrize("patched", ["all", "all but threads"])
async def test_greenlets_share_a_client_and_keep_running_while_one_waits(
    address: str, patched: str, loop: str
) -> None:
    by_name = address.replace("127.0.0.1", "localhost")
    assert await run(GEVENT, by_name, patched, loop) == "done\n"


GEVENT_PROGRAMS = """
import os, sys
os.environ.pop("GRPC_ENABLE_FORK_SUPPORT", None)
from gevent import monkey; monkey.patch_all(thread=sys.argv[1] == "all")
import subprocess, parti

os.dup2(1, 2)  # gRPC's fork hooks log a line, also when they abort nothing
with parti.SyncClient() as client:
    for _ in range(int(sys.argv[2])):
        client.send(key="k")
        subprocess.run(["sh", "-c", "printf .$GRPC_ENABLE_FORK_SUPPORT"], check=True)
"""


@pytest.mark.slow
@pytest.mark.parametrize(
    "count", [50, pytest.param(500, marks=[pytest.mark.long, pytest.mark.alone])]
)
@pytest.mark.parametrize("patched", ["all", "all but threads"])
async def test_programs_start_beside_an_open_client(address: str, patched: str, count: int) -> None:
    assert await run(GEVENT_PROGRAMS, address, patched, str(count)) == "." * count


GEVENT_COLLECTION = """
import sys
from gevent import monkey; monkey.patch_all(thread=sys.argv[1] == "all")
import gc, os, greenlet
from parti._runtime.threads import make_one_shot_event, start_thread
native_sleep = monkey.get_original("time", "sleep")
may_exit = monkey.get_original("_thread", "allocate_lock")()
may_exit.acquire()

class Garbage:
    def __init__(self):
        self.cycle = self
        self.hub = greenlet.greenlet()  # like the hub that a patched socket creates
        self.thread = "/proc/" + os.readlink("/proc/thread-self")

    def __del__(self):
        may_exit.release()
        while os.path.exists(self.thread):
            native_sleep(0.001)

gc.disable()
made = make_one_shot_event()
start_thread(lambda: (bool(Garbage()), made.set(), may_exit.acquire()), "test")
made.wait()
gc.collect()
print("alive")
"""


@pytest.mark.slow_cases
@pytest.mark.parametrize("patched", ["all", "all but threads"])
async def test_a_native_thread_may_exit_during_a_garbage_collection(
    address: str, patched: str
) -> None:
    assert await run(GEVENT_COLLECTION, address, patched) == "alive\n"


GEVENT_CLIENTS = """
from gevent import monkey; monkey.patch_all()
import sys, gevent, parti
sys.setswitchinterval(1e-5)  # threads are often interrupted while they hold a lock

def use(number):
    for _ in range(5):
        with parti.SyncClient() as client:
            client.kv.get("a")
            print(client.send(key=str(number), payload="x").payload.decode(), end="")

gevent.joinall([gevent.spawn(use, number) for number in range(8)], raise_error=True)
"""


@pytest.mark.slow
async def test_greenlets_open_and_close_clients_at_the_same_time(address: str) -> None:
    """The clients' threads compete for gRPC's lock and for import locks, which are patched."""
    assert await run(GEVENT_CLIENTS, address) == "x" * 40


GEVENT_LOCK = """
from gevent import monkey; monkey.patch_all()
import sys, threading, gevent
from parti._runtime.threads import make_one_shot_event, start_thread
sys.setswitchinterval(1e-5)
switch_threads = monkey.get_original("time", "sleep")
lock, count = getattr(threading, sys.argv[1])(), 0

def add(done, switch):
    global count
    for _ in range(100):
        with lock:
            before = count
            switch(1e-4)
            count = before + 1
        switch(1e-4)
    done.set()

users = [(kind, make_one_shot_event()) for kind in sys.argv[2:]]
for kind, done in users:
    if kind == "thread":
        start_thread(lambda done=done: add(done, switch_threads), "test")
    else:
        gevent.spawn(add, done, gevent.sleep)
for _, done in users:
    done.wait()
print(count)
"""


@pytest.mark.slow_cases
@pytest.mark.parametrize("lock", ["Lock", "RLock"])
@pytest.mark.parametrize(("threads", "greenlets"), [(8, 0), (1, 1), (4, 4)])
async def test_native_threads_and_greenlets_share_a_patched_lock(
    address: str, lock: str, threads: int, greenlets: int
) -> None:
    users = ["thread"] * threads + ["greenlet"] * greenlets
    assert int(await run(GEVENT_LOCK, address, lock, *users)) == 100 * len(users)


GEVENT_LOCK_ORDER = """
from gevent import monkey; monkey.patch_all()
import threading, gevent
from parti._runtime.threads import start_thread
lock = threading.Lock()

def in_thread(function):
    start_thread(lambda: print(function()), "test").join()

in_thread(lock.locked)
lock.acquire()
queued = gevent.spawn(lambda: lock.acquire() and lock.release())
gevent.idle()
lock.release()
in_thread(lambda: lock.acquire(timeout=0.01))  # the lock is free, but a greenlet is queued
queued.join()

in_thread(lock.acquire)
in_thread(lambda: lock.acquire(blocking=False))
print(lock.acquire(blocking=False), lock.acquire(timeout=0.01))
waiting = gevent.spawn(lock.acquire)
gevent.idle()
lock.release()
in_thread(lambda: lock.acquire(blocking=False))  # later greenlets poll, so the queue stays empty
native_sleep = monkey.get_original("time", "sleep")
start_thread(lambda: native_sleep(0.1) or lock.release(), "test")  # while the hub is idle
print(waiting.get(timeout=3600))
"""


@pytest.mark.slow
async def test_a_patched_lock_keeps_its_waiters_and_timeouts_across_threads(address: str) -> None:
    printed = (await run(GEVENT_LOCK_ORDER, address)).splitlines()
    _, before_queued, when_free, when_held, by_greenlet, before_polling, after_release = printed
    assert (before_queued, when_held, by_greenlet) == ("False", "False", "False False")
    assert when_free == before_polling == after_release == "True"


GEVENT_HUB = """
from gevent import monkey; monkey.patch_all(thread=False)
import gevent, parti
with parti.SyncClient() as client:
    gevent.get_hub().loop.run_callback(lambda: print(client.send(key="k", payload="x").payload))
    gevent.idle()
"""


@pytest.mark.slow
async def test_a_callback_of_gevent_may_send_where_threads_are_real(address: str) -> None:
    assert await run(GEVENT_HUB, address) == "b'x'\n"


GEVENT_WORKER = """
from gevent import monkey; monkey.patch_all()
import parti
try:
    parti.Worker(print).run_forever()
except RuntimeError as error:
    print(error)
"""


@pytest.mark.slow
async def test_a_worker_under_gevent_is_refused_with_a_remedy(address: str) -> None:
    assert "run the worker in a process of its own" in await run(GEVENT_WORKER, address)


GEVENT_PLAIN_HANDLER = """
from gevent import monkey; monkey.patch_all(thread=False)
import asyncio, sys, parti
from parti.entities.stores.sqlite import SqliteStore

async def main():
    worker = parti.Worker(lambda message: "plain", on_assigned=print, on_revoked=print)
    store = SqliteStore(sys.argv[1])
    async with worker, parti.Client() as client:
        for _ in range(3):
            print((await client.send(partition=0, timeout=10)).payload.decode())
            assert await asyncio.wait_for(store.keys("Cart"), 10) == []
    await store.close()

asyncio.run(main())
"""


@pytest.mark.slow
async def test_plain_handlers_run_when_gevent_leaves_threads_unpatched(tmp_path: Path) -> None:
    """So do plain callbacks and the store of entities: each has a pool of its own."""
    async with FakeSidecar(partitions=1) as sidecar:
        printed = await run(GEVENT_PLAIN_HANDLER, sidecar.address, str(tmp_path / "entities.db"))
    assert printed.splitlines() == ["0 1", "plain", "plain", "plain", "0 1"]


GEVENT_WITHOUT_A_NAME = """
from gevent import monkey; monkey.patch_all()
import parti
from grpc._cython import cygrpc
del cygrpc.threading
try:
    parti.SyncClient().__enter__()
except RuntimeError as error:
    print(error)
"""


@pytest.mark.slow
async def test_gevent_support_names_a_missing_attribute_of_grpc(address: str) -> None:
    assert "grpcio has no attribute 'threading'" in await run(GEVENT_WITHOUT_A_NAME, address)


EVENTLET = """
import sys, types, parti
sys.modules["eventlet.patcher"] = types.SimpleNamespace(is_monkey_patched=lambda name: True)
try:
    parti.SyncClient().__enter__()
except RuntimeError as error:
    print(error)
"""


@pytest.mark.slow
async def test_eventlet_is_refused_with_a_remedy(address: str) -> None:
    """A stub of eventlet's module behaves like the real one after `monkey_patch()`."""
    assert "use gevent or ordinary threads" in await run(EVENTLET, address)
