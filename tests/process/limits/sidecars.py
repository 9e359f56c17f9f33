"""Start sidecars for the tests of limits, and wait until they serve."""

import asyncio
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

import parti
from tests.parti_sidecar.sidecar_process import Sidecar, sidecar
from tests.process.limits.memory import cap_memory


@contextmanager
def members(folder: Path, count: int, *flags: str) -> Iterator[list[Sidecar]]:
    """Start a cluster of `count` members, wait until they are ready, and cap their memory."""
    with ExitStack() as running:
        founding = ("--bootstrap", "--partitions", "4", *flags)
        found = [running.enter_context(sidecar(folder / "m0", *founding))]
        for number in range(1, count):
            join = ("--name", f"m{number}", "--join", found[0].addresses()["peer"])
            found.append(running.enter_context(sidecar(folder / f"m{number}", *join, *flags)))
        for each in found:
            each.until(lambda: each.get("/readyz")[0] == 200)  # noqa: B023
            cap_memory(each.process.pid)
        yield found


async def until_served(client, partition):
    """Wait for the partition's worker, which may take longer than a message stays parked."""
    async with asyncio.timeout(60):
        while True:
            with suppress(parti.PartiError):
                return await client.send(partition=partition, payload=b"", timeout=30)
