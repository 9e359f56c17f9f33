"""What the situations need from a kind of worker and its caller.

Each module in `kinds/` has a list `KINDS`. A kind's handler sleeps for a call's `work_s` and then
answers. If `work_s` is `CRASH`, it ends its process, and its caller marks the call as idempotent.
"""

import asyncio
import importlib
import json
import subprocess
import tempfile
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from parti_cli.dev.cluster import DevCluster
from tests.overload.judge import Call
from tests.process.ports import claimed_base_port
from tests.released.programs import Programs
from tests.support.clusters import wait_settled

PARTITIONS: Final = 64
CRASH: Final = -1.0
WAIT_S: Final = 120.0

# Makes one call through m1, and returns one of the judge's outcomes and a failure's reason.
Send = Callable[[Call], Awaitable[tuple[str, str]]]


@dataclass(frozen=True)
class Service:
    """A running cluster, and one client of it."""

    cluster: DevCluster
    send: Send

    async def play(self, calls: Sequence[Call], beside: Sequence[Call] = ()) -> None:
        """Make each call at its `sent_s` and record its end; do not wait for those `beside`."""
        began_s = time.monotonic()

        async def make(call: Call) -> None:
            call.sent_s = time.monotonic() - began_s
            call.outcome, call.detail = await self.send(call)
            call.ended_s = time.monotonic() - began_s

        tasks = {}
        try:
            for call in sorted([*calls, *beside], key=lambda call: call.sent_s):
                if (early_s := began_s + call.sent_s - time.monotonic()) > 0:
                    await asyncio.sleep(early_s)
                tasks[id(call)] = asyncio.create_task(make(call))
            async with asyncio.timeout(max(call.timeout_s for call in calls) + WAIT_S):
                await asyncio.gather(*(tasks[id(call)] for call in calls))
        finally:
            for task in tasks.values():
                task.cancel()


@dataclass(frozen=True)
class Kind:
    """A kind of worker with a caller. `start` takes the number of members and the version."""

    name: str
    start: Callable[[int, Programs], AbstractAsyncContextManager[Service]]
    situations: tuple[str, ...]  # of `situations.SITUATIONS`
    serial: str = "key"  # what runs one call at a time: "key", "partition", or "" for nothing
    slots: int = 0  # if set, `overload` fills this limit of a member with calls to many keys
    work_s: float = 0.05  # the mean handler time in `overload`
    external: bool = True  # it needs more than the virtual environment


def all_kinds() -> dict[str, Kind]:
    """Return the kinds of all modules in `kinds/`, by name."""
    paths = sorted(Path(__file__).with_name("kinds").glob("*.py"))
    modules = (importlib.import_module(f"tests.bench.overload.kinds.{x.stem}") for x in paths)
    return {kind.name: kind for module in modules for kind in module.KINDS}


@asynccontextmanager
async def cluster_of(
    members: int, programs: Programs, *, sidecar_arguments: Sequence[str] = (), **options
) -> AsyncIterator[DevCluster]:
    """Start a cluster with long leases; `options` go to `DevCluster.up`."""
    options["sidecar_arguments"] = ["--lease-ttl-ms=20000", *sidecar_arguments]
    with (
        tempfile.TemporaryDirectory(prefix="parti-bench-") as scratch,
        claimed_base_port() as port,
        DevCluster(Path(scratch), sidecar_command=programs.sidecar) as cluster,
    ):
        cluster.up(members, partitions=PARTITIONS, base_port=port, timeout_s=WAIT_S, **options)
        assert not cluster.workers_ended(timeout_s=WAIT_S)
        wait_settled(cluster, timeout_s=WAIT_S)
        yield cluster


@asynccontextmanager
async def piped(command: Sequence[str], environment: dict[str, str]) -> AsyncIterator[Send]:
    """Make calls through a program in another language, which runs them concurrently.

    It reads JSON lines with `n`, `key`, `work_s` and `timeout_s`. When a call ends, it writes a
    line with `n`, `outcome` and, for a failure, `detail`.
    """
    process = await asyncio.create_subprocess_exec(
        *command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, env=environment
    )
    ends: list[asyncio.Future[tuple[str, str]]] = []

    async def read() -> None:
        async for line in process.stdout:
            fields = json.loads(line)
            if not (end := ends[fields["n"]]).done():
                end.set_result((fields["outcome"], fields.get("detail", "")))

    def send(call: Call) -> asyncio.Future[tuple[str, str]]:
        line = {"n": len(ends), "key": call.key, "work_s": call.work_s, "timeout_s": call.timeout_s}
        process.stdin.write(json.dumps(line).encode() + b"\n")
        ends.append(asyncio.get_running_loop().create_future())
        return ends[-1]

    reading = asyncio.create_task(read())
    try:
        yield send
    finally:
        reading.cancel()
        if process.returncode is None:
            process.kill()
        await process.wait()
