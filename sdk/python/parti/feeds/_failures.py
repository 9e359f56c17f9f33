"""The pause before a failed record is retried, and the storing of dead letters."""

import asyncio
from typing import Final

from msgspec.structs import replace

from parti._transport.calls import Backoff
from parti.feeds._feed import Feed, FeedMessage
from parti.feeds._proofs import without_proof
from parti.feeds._retries import describe
from parti.feeds._source import Record

DEAD_LETTER_HEADERS: Final = ("parti-slot", "parti-position", "parti-attempts", "parti-error")


def dead_letter_headers(record: Record) -> dict[str, str]:
    """Return the headers that `put_aside` has added to a record."""
    return {name: record.headers[name] for name in DEAD_LETTER_HEADERS if name in record.headers}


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
    record = message._record  # noqa: SLF001 - the handler may have changed the message
    assert record is not None
    position = without_proof(feed.source, record.position)
    details = (message.slot, position, str(message.attempt), describe(error))
    headers = {**record.headers, **dict(zip(DEAD_LETTER_HEADERS, details, strict=True))}
    await feed.source.put_aside(target, replace(record, headers=headers))
