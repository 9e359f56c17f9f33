"""The worker for messages, items and feeds. Its argument is a JSON list of the feeds' sources."""

import asyncio
import json
import sys
from collections import Counter
from collections.abc import AsyncIterator

import parti
from tests.feeds.sources import source_of

counts = Counter[str]()
awaited: dict[tuple[str, int], asyncio.Event] = {}


def count(name: str, change: int) -> None:
    counts[name] += change
    if event := awaited.pop((name, counts[name]), None):
        event.set()


async def lines_of(payload: bytes) -> AsyncIterator[bytes]:
    for line in payload.split(b"\n"):
        yield line


async def handle(message: parti.Message) -> bytes | AsyncIterator[bytes]:
    """Echo. The key "stream" echoes line by line, and "until" waits until a count has a value."""
    if isinstance(message, parti.feeds.FeedMessage):
        count("bytes", len(message.payload))
    elif message.key == b"stream":
        return lines_of(message.payload)
    elif message.key == b"until":
        name, value = json.loads(message.payload)
        if counts[name] != value:
            await awaited.setdefault((name, value), asyncio.Event()).wait()
    return message.payload


async def run_item(_item: parti.Item) -> None:
    count("items", 1)
    try:
        await asyncio.Event().wait()
    finally:
        count("items", -1)


if __name__ == "__main__":
    feeds = [parti.feeds.Feed(source_of(*x), separate_keys=True) for x in json.loads(sys.argv[1])]
    worker = parti.Worker(handle, sources=feeds, concurrency="key" if feeds else "partition")
    worker.each("running")(run_item)
    worker.run_forever()
