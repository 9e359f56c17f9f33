"""The SDK and its test tools on Windows and macOS, imitated by removing what those systems lack."""

from __future__ import annotations

import pytest

from tests.parti.embedded_programs import run

# Libraries are imported first: they have builds of their own for each system.
LIBRARIES = """
import asyncio, os, signal, socket, sqlite3, sys, tempfile, time, uuid, grpc.aio
sys.modules["uvloop"] = None
def remove(module, names):
    for name in names.split():
        if hasattr(module, name):  # conda-forge builds Python without some of them
            delattr(module, name)
remove(time, "CLOCK_BOOTTIME")
remove(socket, "TCP_USER_TIMEOUT TCP_KEEPIDLE TCP_INFO SO_PEERCRED")
remove(os, "fdatasync posix_fadvise memfd_create sched_getaffinity")
os.process_cpu_count = os.cpu_count  # as Python defines it without sched_getaffinity
"""
WINDOWS = """
pair = socket.socketpair
socket.socketpair = lambda unix=socket.AF_UNIX: pair(unix)
remove(time, "CLOCK_MONOTONIC clock_gettime clock_gettime_ns")
remove(socket, "AF_UNIX SO_REUSEPORT")
remove(os, "fork register_at_fork getuid O_CLOEXEC O_DIRECTORY")
remove(signal, "pthread_sigmask SIGKILL SIGHUP")
remove(asyncio.SelectorEventLoop, "add_signal_handler")
sys.modules.update(fcntl=None, resource=None, termios=None, pwd=None)
"""
PROGRAM = """
import threading, parti
from parti.entities.testing import Sandbox
from parti.testing import FakeSidecar, run_handler

class Counter(parti.Entity):
    count: int = 0

    async def add(self) -> int:
        self.count += 1
        return self.count

def blocking_calls(address):
    with parti.SyncClient(address) as client, client.lock("l"):
        client.items("set").add("item")
        return client.send(key="k", payload="x").payload

async def serve():
    async with Sandbox(Counter) as box:
        print(await box.entity(Counter, "a").add())
    print(await run_handler(lambda message: message.payload, "y"))
    async with FakeSidecar() as sidecar:
        sidecars.append(sidecar)
        listening.set()
        await sidecar.wait_started()
        print(await asyncio.to_thread(blocking_calls, sidecar.address))
        os.kill(os.getpid(), signal.SIGINT)
        await asyncio.to_thread(stopped.wait, 20)

sidecars, listening, stopped = [], threading.Event(), threading.Event()
server = threading.Thread(target=asyncio.run, args=(serve(),), daemon=True)
server.start()
assert listening.wait(20)
parti.Worker(lambda message: message.payload, sidecars[0].address).run_forever()
assert signal.getsignal(signal.SIGINT) is signal.default_int_handler
stopped.set()
server.join()
"""


@pytest.mark.slow_cases
@pytest.mark.parametrize(
    "removals", [pytest.param(WINDOWS, id="windows"), pytest.param("", id="macos")]
)
async def test_clients_workers_and_test_tools_run(removals: str) -> None:
    assert (await run(LIBRARIES + removals + PROGRAM, "127.0.0.1:1")).split() == [
        "1",
        "b'y'",
        "b'x'",
    ]
