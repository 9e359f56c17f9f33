"""What becomes of a record whose handler has raised: another attempt, or a dead letter."""

from __future__ import annotations

import asyncio

from parti._transport.calls import Backoff
from parti.feeds._feed import Feed, FeedMessage
from parti.feeds._retries import described
from parti.feeds._source import Record


async def pause_after(attempt: int) -> None:
    backoff = Backoff()
    backoff.failures = attempt
    await asyncio.sleep(backoff.next_s())


async def put_aside(feed: Feed, message: FeedMessage, error: BaseException) -> None:
    target = feed.dead_letters
    assert target is not None
    if not isinstance(target, str):
        await target(message, error)
        return
    headers = {
        **message.headers,
        "parti-slot": message.slot,
        "parti-position": message.position,
        "parti-attempts": str(message.attempt),
        "parti-error": described(error),
    }
    record = Record(message.position, message.key, message.payload, headers)
    await feed.source.put_aside(target, record)
