"""An in-memory source, a recording handler, and helpers that read checkpoints."""

import asyncio
import random
from collections.abc import AsyncGenerator, Callable
from datetime import datetime
from typing import Any

import parti
from parti.feeds import Feed, FeedMessage, Gap, Record, Source
from parti.testing import FakeSidecar
from parti_common.formats.checkpoints import PREFIX, Checkpoint, checkpoint_of, current, slot_of
from tests.feeds.database import Database
from tests.support.waiting import eventually


class Memory(Source):
    """An in-memory source. With a seed, its reads end and fail at random."""

    name = "log"

    def __init__(self, partitions: int = 1, seed: int | None = None) -> None:
        self.partitions = partitions
        self.logs: list[list[Record]] = [[] for _ in range(partitions)]
        self.deleted = 0
        self.given = 0
        self._random = None if seed is None else random.Random(seed)
        self._added = asyncio.Event()

    def add(self, key: str, *payloads: object, partition: int | None = None) -> None:
        log = self.logs[self.partition_of(key) if partition is None else partition]
        for payload in payloads:
            log.append(Record(str(len(log) + 1), key.encode(), str(payload).encode()))
        self._added.set()
        self._added.clear()

    async def read(self, partition: int, after: str) -> AsyncGenerator[Record | Gap]:
        log, at = self.logs[partition], int(after or 0)
        if at < self.deleted:
            at = self.deleted
            yield Gap(str(at), "records are gone")
        while True:
            while at == len(log):
                await self._added.wait()
            luck = self._random.random() if self._random else 1
            if luck < 0.01:
                return
            if luck < 0.03:
                raise ConnectionError if luck < 0.02 else asyncio.CancelledError
            self.given += 1
            yield log[at]
            at += 1

    async def lag(self, partition: int, after: str) -> int:
        return len(self.logs[partition]) - int(after or 0)

    async def position_at(self, partition: int, moment: datetime | None) -> str:
        return str(len(self.logs[partition]))


class Seen:
    """A handler. Payloads in `failing` raise; those in `gates` wait for their event.

    With a database, a record counts only if it has passed the fence there.
    """

    def __init__(self, database: Database | None = None) -> None:
        self.database = database
        self.begun: list[str] = []
        self.messages: list[parti.Message] = []
        self.failing: set[str] = set()
        self.gates: dict[str, asyncio.Event] = {}

    async def __call__(self, message: parti.Message) -> None:
        text = message.payload.decode(errors="replace")
        self.begun.append(text)
        if text in self.gates:
            await self.gates[text].wait()
        if text in self.failing:
            raise ValueError("not\r\nthis one")
        if self.database and isinstance(message, FeedMessage):
            self.database.advance(message)
        self.messages.append(message)

    def feed(self, source: Source, **settings: Any) -> Feed:
        return Feed(source, positions=self.database and self.database.take_over, **settings)

    @property
    def texts(self) -> list[str]:
        return [one.payload.decode() for one in self.messages]

    def by_key(self) -> dict[str, list[int]]:
        found: dict[str, list[int]] = {}
        for one in self.messages:
            found.setdefault(one.key.decode(), []).append(int(one.payload))
        return found

    async def wait(self, count: int) -> None:
        await eventually(lambda: len(self.messages) >= count, f"{count} records have run", 60)


async def dead_letter_of_first_record(sidecar: FakeSidecar, source: Source, target: str) -> None:
    """Run a worker whose handler changes its message and fails, until a dead letter is stored."""

    async def handle(message: parti.Message) -> None:
        message.payload = b"changed by the handler"
        message.headers.clear()
        raise ValueError("failed")

    feed = Feed(source, dead_letters=target, attempts=1)
    async with parti.Worker(handle, sidecar.address, sources=[feed]):
        await stored(sidecar, lambda one: one.dead_letters)


async def checkpoints(client: parti.Client) -> list[Checkpoint]:
    items = [item async for item in client.kv.range(PREFIX)]
    return [*current({slot_of(one.key): checkpoint_of(one.entry.value) for one in items}).values()]


async def stored(sidecar: FakeSidecar, holds: Callable[[Checkpoint], object]) -> None:
    """Wait until some checkpoint satisfies `holds`."""
    found: list[Checkpoint] = []

    async def any_is() -> bool:
        found[:] = await checkpoints(client)
        return any(map(holds, found))

    async with parti.Client(sidecar.address) as client:
        try:
            await eventually(any_is, "a checkpoint is as wanted")
        except AssertionError as error:
            error.add_note(str(found))
            raise
