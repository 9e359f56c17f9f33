"""One key is in one hand: a direct message runs only where the records of its key run.

Sidecars route keys by xxh3, and a broker may use another hash. So `Source.send` names the partition
and carries the key in a header, and the worker refuses a key that has come to any other partition.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from typing import Final
from urllib.parse import quote_from_bytes, unquote_to_bytes

from xxhash import xxh3_64_intdigest

from parti._errors import NotExecuted, Reason
from parti._values import Message

Hash = Callable[[bytes], int]

KEY_HEADER: Final = "parti-feed-key"
_PROBES: Final = (b"1", b"20", b"300")
_COUNT: Final = re.compile(r"runs this key in partition \d+ of (\d+)")


def agree(one: Hash, other: Hash = xxh3_64_intdigest) -> bool:
    return all(one(key) == other(key) for key in _PROBES)


def with_key(headers: Mapping[str, str] | None, key: bytes) -> dict[str, str]:
    return {**(headers or {}), KEY_HEADER: quote_from_bytes(key)}


def restore_key(message: Message) -> None:
    if KEY_HEADER in message.headers:
        message.headers = headers = dict(message.headers)
        message.key = unquote_to_bytes(headers.pop(KEY_HEADER))


def refusal(message: Message, count: int, feed: str, hash_of: Hash) -> tuple[Reason, str] | None:
    """Why a message with a key must not run in its partition, which is one of `count`."""
    try:
        partition = hash_of(message.key) % count
    except ConnectionError as error:
        return Reason.OVERLOADED, f"feed {feed} cannot tell yet where this key runs: {error}"
    except Exception as error:  # noqa: BLE001 - the application's own hash, and any sender's key
        return Reason.INVALID_ARGUMENT, f"feed {feed} cannot hash this key: {error!r}"
    if partition == message.partition:
        return None
    return Reason.INVALID_ARGUMENT, (
        f"feed {feed} runs this key in partition {partition} of {count}: use source.send(), or "
        "Feed(source, separate_keys=True) if its keys name other things"
    )


def count_in(error: NotExecuted) -> int:
    """The number of partitions that a refusal names; 0 if it is about something else."""
    found = _COUNT.search(str(error))
    return int(found[1]) if found else 0
