"""Scripts without a `__main__` guard, which `multiprocessing` imports in each new process."""

import asyncio
import contextlib
import os
import signal
import sys

import pytest

import parti
from parti_cli.dev.launching import import_path_environment

pytestmark = pytest.mark.slow

POOL = """
import asyncio, multiprocessing, os, sys
from concurrent.futures import ProcessPoolExecutor
import parti

pool = ProcessPoolExecutor(1, multiprocessing.get_context(sys.argv[1]))

async def handle(message):
    try:
        square = await asyncio.wrap_future(pool.submit(pow, 7, 2))
    except Exception:
        square = "failed"
    return f"{square} {os.getpid()}"

async def block():
    async with parti.Worker(handle):
        await asyncio.Event().wait()

"""
ON_PURPOSE = """
import multiprocessing, os, sys
import parti

worker = parti.Worker(lambda message: f"child-of {multiprocessing.parent_process().pid}")

def serve():
    worker.run_forever()

if __name__ == "__main__":
    multiprocessing.get_context(sys.argv[1]).Process(target=serve).start()
"""


@pytest.mark.parametrize(
    ("script", "method", "expected"),
    [
        (POOL + "parti.Worker(handle).run_forever()", "forkserver", "49"),
        (POOL + "asyncio.run(parti.Worker(handle).run())", "spawn", "49"),
        (POOL + "asyncio.run(block())", "spawn", "failed"),
        (ON_PURPOSE, "forkserver", "child-of"),
    ],
    ids=["run_forever", "run", "block", "on purpose"],
)
async def test_only_the_intended_process_attaches(sidecar, tmp_path, script, method, expected):
    (tmp_path / "app.py").write_text(script)
    with (tmp_path / "errors").open("w") as errors:
        process = await asyncio.create_subprocess_exec(
            *(sys.executable, tmp_path / "app.py", method),
            env=import_path_environment() | {"PARTI_ADDRESS": sidecar.address},
            stderr=errors,
            start_new_session=True,
        )
    try:
        async with parti.Client(sidecar.address) as client:
            for _ in range(2):
                reply = await client.send(key="a", timeout=60)
                assert reply.payload.decode() == f"{expected} {process.pid}"
    finally:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        await process.wait()
    assert ('"__main__":`' in (tmp_path / "errors").read_text()) == (expected == "failed")
