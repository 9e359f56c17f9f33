"""The application beside real sidecars: `python -m tests.feeds.worker PORT SOURCES_AS_JSON`.

Each source is two feeds, with positions in the cluster and in the database. The database is the
test's `Ledger`, which also hears of callbacks, and may answer anything with "die".
"""

from __future__ import annotations

import asyncio
import json
import os
import signal
import sys
from collections import deque
from functools import partial
from typing import Any

import uvloop

import parti
from parti.feeds import Feed
from tests.feeds.sources import source_of


class Line:
    """Calls to the test, answered in order."""

    async def open(self, port: int) -> None:
        reader, self._writer = await asyncio.open_connection("127.0.0.1", port)
        self._waiting: deque[asyncio.Future[Any]] = deque()
        self._listening = asyncio.create_task(self._listen(reader))

    async def call(self, *words: object) -> Any:
        self._waiting.append(answer := asyncio.get_running_loop().create_future())
        self._writer.write(json.dumps([os.environ["PARTI_MEMBER"], *words]).encode() + b"\n")
        return await answer

    async def _listen(self, reader: asyncio.StreamReader) -> None:
        async for line in reader:
            if (answer := json.loads(line)) == "die":
                break
            if not (waiting := self._waiting.popleft()).done():
                waiting.set_result(answer)
        os.kill(os.getpid(), signal.SIGKILL)


async def main(port: str, sources: str) -> None:
    line = Line()
    await line.open(int(port))

    async def handle(one: Any) -> None:
        effect = one.key.decode(), int(one.payload)
        if not await line.call("effect", one.slot, one.epoch, one.position, *effect):
            raise PermissionError("fenced")

    async def on_assigned(partition: int, epoch: int, lineage: parti.Lineage) -> None:
        await line.call("assigned")

    feeds = []
    for kind, *rest in json.loads(sources):
        source, take_over = source_of(kind, *rest), partial(line.call, "take_over")
        feeds.append(Feed(source, name=f"{kind}-cluster"))
        feeds.append(Feed(source, name=f"{kind}-database", positions=take_over))
    on_revoked = partial(line.call, "revoked")
    worker = parti.Worker(handle, sources=feeds, on_assigned=on_assigned, on_revoked=on_revoked)
    await worker._run_until_signal()


if __name__ == "__main__":
    uvloop.run(main(*sys.argv[1:]))
