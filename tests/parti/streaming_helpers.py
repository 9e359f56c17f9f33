"""A scripted worker that streams its replies."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass, field

import parti
from parti.testing import FakeSidecar
from tests.parti_sidecar.stub_sidecar import FakeCluster

KIB = bytes(1_024)


@dataclass
class Script:
    """A handler that runs the comma-separated steps of its payload, and records its progress."""

    log: list[str] = field(default_factory=list)
    produced: int = 0
    go: asyncio.Event = field(default_factory=asyncio.Event)

    async def __call__(self, message: parti.Message) -> AsyncIterator[bytes | str]:
        name = message.payload.decode()
        self.log.append(f"begin {name}")
        try:
            for step in name.split(","):
                if step == "wait":
                    await self.go.wait()
                elif step == "raise":
                    raise LookupError("no GPU")
                elif step == "give back":
                    raise parti.GiveBack
                elif step == "endless":
                    while True:
                        self.produced += 1
                        yield KIB
                else:
                    yield step
        finally:
            await asyncio.sleep(0)
            self.log.append(f"end {name}")


@dataclass
class Setup:
    """A client, and a worker that runs `script` beside another sidecar if `cluster` is set."""

    client: parti.Client
    worker: parti.Worker
    script: Script
    cluster: FakeCluster | None


@asynccontextmanager
async def serving(kind: str, handler=None) -> AsyncIterator[Setup]:
    script = Script()
    async with asyncio.timeout(60), _sidecars(kind) as (origin, owner, cluster):
        worker = parti.Worker(handler or script, owner, concurrency="key", drain_timeout=0)
        async with worker, parti.Client(origin) as client:
            await worker.ready()
            yield Setup(client, worker, script, cluster)


@asynccontextmanager
async def _sidecars(kind: str) -> AsyncIterator[tuple[str, str, FakeCluster | None]]:
    if kind == "fake":
        async with FakeSidecar(partitions=1) as fake:
            yield fake.address, fake.address, None
        return
    cluster = FakeCluster(2, partitions=1)
    await cluster.start()
    try:
        origin, owner = cluster.nodes
        cluster.grant(0, owner.sidecar)
        yield origin.bound.app, owner.bound.app, cluster
    finally:
        await cluster.stop()


async def outcome(stream: parti.ReplyStream) -> tuple[list[bytes], parti.PartiError | None]:
    chunks = []
    try:
        async for chunk in stream:
            chunks.append(chunk)  # noqa: PERF401 - keeps the chunks before an error
    except parti.PartiError as error:
        return chunks, error
    return chunks, None
