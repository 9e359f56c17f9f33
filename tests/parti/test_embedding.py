"""The SDK inside notebooks, gevent, web servers and forks; each program runs as a process."""

from __future__ import annotations

import asyncio
import contextlib
import os
import pickle
import signal
import socket
import sys
import urllib.request
from collections.abc import AsyncIterator, Awaitable, Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from parti import Client, Message, SyncClient, Worker
from parti.testing import FakeSidecar
from parti_cli.dev.launching import import_path_environment

WAIT_S = 40.0


async def answer(message: Message) -> bytes:
    if message.payload == b"slow":
        await asyncio.sleep(0.5)
    if message.payload == b"never":
        await asyncio.Event().wait()
    return message.payload


@pytest.fixture
async def address() -> AsyncIterator[str]:
    async with (
        FakeSidecar(partitions=4) as sidecar,
        Worker(answer, sidecar.address, drain_timeout=0.1),
    ):
        await sidecar.wait_started()
        yield sidecar.address


async def run(script: str, address: str, *arguments: str) -> str:
    """Run a program that must exit by itself without a traceback; return its output."""
    process = await asyncio.create_subprocess_exec(
        *(sys.executable, "-c", script, *arguments),
        env=import_path_environment() | {"PARTI_ADDRESS": address},
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.PIPE,
    )
    try:
        async with asyncio.timeout(WAIT_S):
            printed, complaints = await process.communicate()
    finally:
        with contextlib.suppress(ProcessLookupError):
            process.kill()
    assert process.returncode == 0, complaints.decode()
    assert b"Traceback" not in complaints, complaints.decode()
    return printed.decode()


NOTEBOOK = """
import asyncio, gc, os, parti

async def cell():
    with parti.SyncClient() as client:
        assert client.send(key="k", payload="x").payload == b"x"

def open_files():
    gc.collect()
    return len(os.listdir("/proc/self/fd"))

asyncio.run(cell())
before = open_files()
for _ in range(10):
    asyncio.run(cell())
print(open_files() - before)
"""


async def test_a_notebook_opens_and_closes_clients_and_keeps_no_files_open(address: str) -> None:
    """An event loop runs in the thread of every cell."""
    assert int(await run(NOTEBOOK, address)) < 6


async def test_run_forever_in_a_running_loop_names_the_alternative() -> None:
    with pytest.raises(RuntimeError, match=r"use `await worker.run\(\)`"):
        Worker(answer, "127.0.0.1:1").run_forever()


async def test_run_forever_in_a_thread_names_the_alternative() -> None:
    with pytest.raises(RuntimeError, match=r"use `asyncio.run\(worker.run\(\)\)`"):
        await asyncio.to_thread(Worker(answer, "127.0.0.1:1").run_forever)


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


@pytest.mark.parametrize("loop", ["uvloop", "asyncio"])
@pytest.mark.parametrize("patched", ["all", "all but threads"])
async def test_greenlets_share_a_client_and_keep_running_while_one_waits(
    address: str, patched: str, loop: str
) -> None:
    by_name = address.replace("127.0.0.1", "localhost")
    assert await run(GEVENT, by_name, patched, loop) == "done\n"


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


async def test_eventlet_is_refused_with_a_remedy(address: str) -> None:
    """A stub of eventlet's module behaves like the real one after `monkey_patch()`."""
    assert "use gevent or ordinary threads" in await run(EVENTLET, address)


async def test_pickling_an_open_client_raises_with_a_remedy(address: str) -> None:
    with SyncClient(address) as client, pytest.raises(TypeError, match="pass its address"):
        pickle.dumps(client.send)


FORK = """
import os, sys, parti

def use():
    with parti.SyncClient() as client:
        return client.send(key="k", payload="x").payload

def in_child(function):
    if not (child := os.fork()):
        try:
            print(function(), flush=True)
        except RuntimeError as error:
            print(error, flush=True)
        os._exit(0)
    assert os.waitpid(child, 0)[1] == 0

use()
with parti.SyncClient() as former, former.lock("l") as lock:  # these names outlive the block
    store = former.kv
    store.put("a", "b")
in_child(use)  # the parent has closed its own
with parti.SyncClient() as client:
    client.send(key="k")
    in_child(lambda: client.send(key="k"))
    in_child(use)
    print(client.send(key="k", payload="still here").payload)
"""


async def test_a_forked_process_can_open_clients_only_if_none_was_open(address: str) -> None:
    after_closing, inherited, beside_open, parent = (await run(FORK, address)).splitlines()
    assert after_closing == "b'x'"
    assert inherited == beside_open
    assert "does not survive a fork: open clients in the new process" in inherited
    assert parent == "b'still here'"


FORK_DURING_SHUTDOWN = """
import os, sys, threading, time, types
from pathlib import Path
sys.modules["uvloop"] = None  # it has named threads too
import parti
from parti._runtime import forks

def thread_names():
    return set(forks._thread_names())

before = thread_names()
with parti.SyncClient() as client:
    client.send(key="k")
    of_grpc = thread_names() - before
forks._ENDS_WITHIN_S = 30

def sleep(seconds):
    if thread_names() == before | {name}:  # the fork waits for this thread alone
        awaited.set()
    time.sleep(seconds)

forks.time = types.SimpleNamespace(monotonic=time.monotonic, sleep=sleep)
for name in of_grpc:
    parti.SyncClient().__enter__().close()
    awaited = threading.Event()
    late = threading.Thread(target=awaited.wait, daemon=True)
    late.start()
    Path(f"/proc/self/task/{late.native_id}/comm").write_text(name)
    if not os.fork():
        os._exit(0)
    os.wait()
    assert awaited.is_set(), name
print(len(of_grpc))
"""


async def test_a_fork_after_closing_waits_for_each_kind_of_grpc_thread(address: str) -> None:
    """A Python thread takes each name that gRPC really uses, and exits last."""
    assert int(await run(FORK_DURING_SHUTDOWN, address)) > 0


ENDING = """
import atexit, builtins, sys, threading, parti

client = parti.SyncClient().__enter__()
client.send(key="k")

class Owner:
    def __del__(self):
        try:
            client.send(key="k")
        except RuntimeError as error:
            print(error, flush=True)
        client.close()

def late():
    print(client.send(key="k", payload="at exit").payload, flush=True)

if "at exit" in sys.argv:
    atexit.register(late)
if "destructor" in sys.argv:
    builtins.owner = Owner()
if "waiting" in sys.argv:
    waits = threading.Thread(target=client.send, kwargs={"key": "k", "payload": "never"})
    waits.daemon = True
    waits.start()
print("main is over", flush=True)
"""


@pytest.mark.parametrize(
    ("how", "last_line"),
    [
        ("without closing", "main is over"),
        ("waiting", "main is over"),
        ("at exit", "b'at exit'"),
        ("destructor", "the interpreter is ending"),
    ],
)
async def test_a_script_exits_whatever_its_client_does(
    address: str, how: str, last_line: str
) -> None:
    assert (await run(ENDING, address, how)).splitlines()[-1] == last_line


SITE = """
import parti
client = None

def application(environ, start):
    global client
    if client is None:
        client = parti.SyncClient().__enter__()
    reply = client.send(key=environ["PATH_INFO"], payload=environ["PATH_INFO"])
    start("200 OK", [])
    return [reply.payload]
"""


@pytest.mark.parametrize("kind", ["sync", "gthread", "gevent"])
async def test_a_web_server_sends_for_its_requests(address: str, kind: str, tmp_path: Path) -> None:
    (tmp_path / "site_of_test.py").write_text(SITE)
    with socket.create_server(("127.0.0.1", 0)) as listener:
        each = 4 if kind == "gthread" else 1  # given more threads, `sync` becomes `gthread`
        options = f"-k {kind} -w 2 --threads {each} --graceful-timeout 5 --no-control-socket"
        server = await asyncio.create_subprocess_exec(
            *(sys.executable, "-m", "gunicorn", *options.split()),
            *("-b", f"fd://{listener.fileno()}", "--chdir", str(tmp_path), "site_of_test"),
            env=import_path_environment() | {"PARTI_ADDRESS": address},
            pass_fds=[listener.fileno()],
            stderr=asyncio.subprocess.DEVNULL,
        )
        url = f"http://127.0.0.1:{listener.getsockname()[1]}"

        def ask(number: int) -> bytes:
            with urllib.request.urlopen(f"{url}/{number}", timeout=WAIT_S) as reply:
                answer: bytes = reply.read()
                return answer

        try:
            with ThreadPoolExecutor(8) as threads:
                loop = asyncio.get_running_loop()
                asked = [loop.run_in_executor(threads, ask, number) for number in range(100)]
                assert await asyncio.gather(*asked) == [b"/%d" % number for number in range(100)]
        finally:
            os.kill(server.pid, signal.SIGTERM)
            await asyncio.wait_for(server.wait(), WAIT_S)


async def test_a_client_of_another_loop_refuses_before_anything_is_sent(address: str) -> None:
    async def elsewhere() -> None:
        calls: list[Callable[[], Awaitable[object]]] = [
            lambda: client.send(key="k"),
            lambda: client.locate(key="k"),
            lambda: client.kv.put("a", "b"),
            client.kv.page,
            client.lock("l").acquire,
        ]
        for call in calls:
            with pytest.raises(RuntimeError, match="opened in another event loop"):
                await asyncio.wait_for(call(), WAIT_S)

    async with Client(address) as client:
        for _ in ("before the store is used", "and after"):
            await asyncio.to_thread(asyncio.run, elsewhere())
            assert await client.kv.get("a") is None


CHILDREN = """
import asyncio, multiprocessing, os, signal, sys, time
os.environ["GRPC_ENABLE_FORK_SUPPORT"] = "0"  # its hooks can abort a child
import parti
if "asyncio" in sys.argv:
    sys.modules["uvloop"] = None

async def load(partition, epoch):
    for number in (signal.SIGINT, signal.SIGTERM):
        child = multiprocessing.get_context("fork").Process(target=time.sleep, args=(10,))
        child.start()
        os.kill(child.pid, number)
        child.terminate()
        await asyncio.to_thread(child.join)
    print(child.exitcode == -signal.SIGTERM, worker._stopping.is_set())
    os.kill(os.getpid(), signal.SIGTERM)

worker = parti.Worker(print, on_assigned=load, blocked_after=None)
worker.run_forever()
"""


@pytest.mark.parametrize("loop", ["uvloop", "asyncio"])
async def test_a_signal_to_a_forked_child_stops_the_child_and_not_the_worker(loop: str) -> None:
    async with FakeSidecar(partitions=1) as sidecar:
        assert await run(CHILDREN, sidecar.address, loop) == "True False\n"


COLLECTED = """
import gc, parti
gc.disable()

class Owner:
    def __del__(self):
        try:
            client.send(key="k")
        except RuntimeError as error:
            print(error)
        client.close()

client = parti.SyncClient().__enter__()
owner, background = Owner(), client._loop
owner.itself = owner
del owner
background._loop.call_soon_threadsafe(gc.collect)
background._thread.join()
"""


async def test_a_destructor_may_close_a_client_in_the_clients_own_thread(address: str) -> None:
    assert "its own background thread" in await run(COLLECTED, address)


AFTER_MAIN = """
import sys, threading, parti
sys.modules["uvloop"] = None

def work():
    threading.main_thread().join()
    client.kv.put("a", "b")  # opens a stream
    print(client.kv.get("a").value)
    client.close()

client = parti.SyncClient().__enter__()
client.ready()
threading.Thread(target=work).start()
"""


async def test_a_thread_that_outlives_the_main_one_can_dial_a_name(address: str) -> None:
    assert await run(AFTER_MAIN, address.replace("127.0.0.1", "localhost")) == "b'b'\n"
