"""The SDK inside notebooks, web servers and forks; each program runs as a process."""

import asyncio
import os
import pickle
import signal
import socket
import sys
import urllib.request
from collections.abc import Awaitable, Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from parti import Client, SyncClient, Worker
from parti.testing import FakeSidecar
from parti_cli.dev.launching import import_path_environment
from tests.parti.embedded_programs import WAIT_S, address, answer, run
from tests.programs import program

# pytest finds these by their names.
__all__ = ["address"]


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


@pytest.mark.slow
async def test_a_notebook_opens_and_closes_clients_and_keeps_no_files_open(address: str) -> None:
    """An event loop runs in the thread of every cell."""
    assert int(await run(NOTEBOOK, address)) < 6


async def test_run_forever_in_a_running_loop_names_the_alternative() -> None:
    with pytest.raises(RuntimeError, match=r"use `await worker.run\(\)`"):
        Worker(answer, "127.0.0.1:1").run_forever()


async def test_run_forever_in_a_thread_names_the_alternative() -> None:
    with pytest.raises(RuntimeError, match=r"use `asyncio.run\(worker.run\(\)\)`"):
        await asyncio.to_thread(Worker(answer, "127.0.0.1:1").run_forever)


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


@pytest.mark.slow
async def test_a_forked_process_can_open_clients_only_if_none_was_open(address: str) -> None:
    after_closing, inherited, beside_open, parent = (await run(FORK, address)).splitlines()
    assert after_closing == "b'x'"
    assert inherited == beside_open
    assert "does not survive a fork: open clients in the new process" in inherited
    assert parent == "b'still here'"


@pytest.mark.slow
async def test_a_fork_without_the_hooks_of_python_is_noticed_too(address: str) -> None:
    script = FORK.replace("os.fork()", "ctypes.PyDLL(None).fork()").replace("in_child(use)  #", "#")
    inherited, beside_open, parent = (await run(f"import ctypes{script}", address)).splitlines()
    assert inherited == beside_open
    assert "does not survive a fork" in inherited
    assert parent == "b'still here'"


SITE_WITH_EARLY_CLIENT = """
import parti
client = parti.SyncClient().__enter__()
client.send(key="k")

def application(environ, start):
    start("200 OK", [])
    try:
        return [client.send(key="k", payload="served").payload]
    except RuntimeError as error:
        return [str(error).encode()]
"""


@pytest.mark.external
@pytest.mark.parametrize(("options", "body"), [([], "`--lazy-apps`"), (["--lazy-apps"], "served")])
async def test_uwsgi_names_the_option_that_a_client_from_import_time_needs(
    address: str, options: list[str], body: str, tmp_path: Path
) -> None:
    (tmp_path / "app.py").write_text(SITE_WITH_EARLY_CLIENT)
    with socket.create_server(("127.0.0.1", 0)) as listener:
        server = await asyncio.create_subprocess_exec(
            *(program("uwsgi"), "--master", "--processes=2", "--need-app", *options),
            *(f"--http-socket=fd://{listener.fileno()}", f"--wsgi-file={tmp_path / 'app.py'}"),
            f"--virtualenv={sys.prefix}",
            env=import_path_environment() | {"PARTI_ADDRESS": address},
            pass_fds=[listener.fileno()],
            start_new_session=True,
        )
        url = f"http://127.0.0.1:{listener.getsockname()[1]}"
        try:
            for _ in range(10):
                with await asyncio.to_thread(urllib.request.urlopen, url, timeout=WAIT_S) as reply:
                    assert body in (await asyncio.to_thread(reply.read)).decode()
        finally:
            os.killpg(server.pid, signal.SIGKILL)
            await asyncio.wait_for(server.wait(), WAIT_S)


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
    # From Python 3.14 on, its own threads have their names here too.
    of_grpc = thread_names() - before - {each.name[:15] for each in threading.enumerate()}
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


@pytest.mark.slow
async def test_a_fork_after_closing_waits_for_each_kind_of_grpc_thread(address: str) -> None:
    """A Python thread takes each name that gRPC really uses, and exits last."""
    assert int(await run(FORK_DURING_SHUTDOWN, address)) > 0


INCOMPLETE_LISTING = """
import threading
from parti._runtime import forks

threading.Thread(target=threading.Event().wait, daemon=True).start()
names = list(forks._thread_names())
listings = [names[:1], names[:1], names, names]
forks._thread_names = lambda: listings.pop(0)
forks._ENDS_WITHIN_S = 30
forks._wait_for_threads()
print(len(listings))
"""


@pytest.mark.slow
async def test_a_fork_waits_for_a_complete_listing_of_the_threads(address: str) -> None:
    """Linux omits live threads from a listing during which another thread exits."""
    assert int(await run(INCOMPLETE_LISTING, address)) == 1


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


@pytest.mark.slow_cases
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


@pytest.mark.slow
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


@pytest.mark.slow_cases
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


@pytest.mark.slow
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


@pytest.mark.slow
async def test_a_thread_that_outlives_the_main_one_can_dial_a_name(address: str) -> None:
    assert await run(AFTER_MAIN, address.replace("127.0.0.1", "localhost")) == "b'b'\n"


LATE_CALL = """
import asyncio, os, socket, grpc, parti

async def leave_a_call_open(port):
    channel = grpc.aio.insecure_channel(f"127.0.0.1:{port}")
    call = channel.unary_unary("/none/None")(b"", timeout=0.2, wait_for_ready=True)
    await asyncio.sleep(0)
    return channel, call

with parti.SyncClient() as client, socket.socket() as refusing:
    client.kv.put("a", "b")
    refusing.bind(("127.0.0.1", 0))
    loop = asyncio.new_event_loop()
    kept = loop.run_until_complete(leave_a_call_open(refusing.getsockname()[1]))
    loop.close()
    client.send(partition=0, payload="slow")  # outlasts that call
    print(client.kv.get("a").value.decode(), flush=True)
os._exit(0)  # the open call cannot be finalized without its loop
"""


@pytest.mark.slow
async def test_a_client_logs_nothing_when_a_call_of_a_closed_loop_ends(address: str) -> None:
    assert await run(LATE_CALL, address) == "b\n"
