"""A worker for real sidecars: `python -m tests.feeds.worker PORT SOURCES POSITIONS...`.

Each source is read by one feed per position store: "cluster" or "database". The database is the
test's `Ledger`, which is also notified of callbacks. It can answer any call with "die", and an
effect with a delay in seconds.
"""

import asyncio
import json
import sys
from functools import partial
from typing import Any

import uvloop

import parti
from parti.feeds import Feed, _limits
from tests.feeds.sources import source_of
from tests.process.line import Line


async def main(port: str, sources: str, *positions: str) -> None:
    line = Line()
    await line.open(int(port))

    async def handle(one: Any) -> None:
        effect = one.key.decode(), int(one.payload)
        store = partial(line.call, "effect", one.slot, one.epoch, one.position, *effect)
        while isinstance(answer := await store(), float):  # noqa: ASYNC110 - a slow handler
            await asyncio.sleep(answer)
        if not answer:
            raise PermissionError("fenced")
        if every_s := answer["commit_every_s"]:
            _limits.COMMIT_EVERY_S_MIN = _limits.COMMIT_EVERY_S_MAX = every_s

    async def on_assigned(partition: int, epoch: int, lineage: parti.Lineage) -> None:
        await line.call("assigned")

    feeds = []
    for kind, *rest in json.loads(sources):
        source, take_over = source_of(kind, *rest), partial(line.call, "take_over")
        for place in positions:
            stored = take_over if place == "database" else None
            feeds.append(Feed(source, name=f"{kind}-{place}", positions=stored, separate_keys=True))
    on_revoked = partial(line.call, "revoked")
    worker = parti.Worker(handle, sources=feeds, on_assigned=on_assigned, on_revoked=on_revoked)
    await worker._run_until_signal()


if __name__ == "__main__":
    uvloop.run(main(*sys.argv[1:]))
