"""Who waits for a message, said in a header that travels with it.

A handler that awaits the reply to a message keeps its partition waiting, or what has the same key,
and so does `on_assigned`. The sender names them, behind those that wait for itself. A message to
one of them would wait for itself: it is refused at once, with what to do instead.

A link is `PARTITION`, of which nothing runs meanwhile, or `PARTITION/DIGEST`: nothing of one key.
"""

from __future__ import annotations

import hashlib
from typing import Final

from google.protobuf.message import DecodeError

from parti_proto import app_pb2

HEADER: Final = "parti-chain"
LINKS_MAX: Final = 64  # the newest; of a longer chain only the end is known
_DIGITS_MAX: Final = 10  # no partition has more, and `int` raises for thousands
_MARK: Final = HEADER.encode()


def link_of(partition: int, key: bytes | None = None) -> str:
    """Name what waits: a partition, or one key of it."""
    if key is None:
        return str(partition)
    return f"{partition}/{hashlib.blake2b(key, digest_size=8).hexdigest()}"


def joined(chain: str, link: str) -> str:
    """Add whoever waits next."""
    return " ".join([*chain.split(), link][-LINKS_MAX:])


def waiting_partitions(headers: bytes) -> dict[int, str]:
    """The partitions that wait as a whole, by the serialized headers of a message; with the words
    to refuse it, should it be for one of them.
    """
    if _MARK not in headers:
        return {}
    try:
        chain = app_pb2.Headers.FromString(headers).values.get(HEADER, "")
    except DecodeError:
        return {}  # the worker will refuse it
    links = (link for link in chain.split()[-LINKS_MAX:] if link.isascii() and link.isdigit())
    partitions = (int(link) for link in links if len(link) <= _DIGITS_MAX)
    return {partition: refusal(partition) for partition in partitions}


def refusal(partition: int) -> str:
    """Say what is wrong, and what to do instead."""
    return (
        f"partition {partition} waits for the reply to this message, which would wait for itself:"
        " a handler sends to its own partition, or to one that waits for it. Do not await such a"
        " reply in the handler (let a task of its own send), or let keys run independently of each"
        " other (Worker(concurrency='key')), or do the work in the handler itself"
    )
