"""The call-chain header, which detects a message that would deadlock on its own sender.

While a handler or `on_assigned` awaits a reply, it blocks its partition or its key. The sender
appends that partition or key to the chain that it received. A message to a partition or key in its
own chain could never run, so it is rejected at once.

A link is `PARTITION` (the whole partition is blocked) or `PARTITION/DIGEST` (one key is blocked).
"""

import hashlib
from typing import Final

from google.protobuf.message import DecodeError

from parti_proto import app_pb2

HEADER: Final = "parti-chain"
# The link of a plain handler that blocks only its thread. It matches no partition and no key.
THREAD_LINK: Final = "0/thread"
LINKS_MAX: Final = 64  # a longer chain keeps only its newest links
_DIGITS_MAX: Final = 10  # enough for any partition; `int` raises on thousands of digits
MARK: Final = HEADER.encode()  # serialized headers without these bytes have no chain


def link_of(partition: int, key: bytes | None = None) -> str:
    """Return the chain link for a blocked partition, or for one blocked key of it."""
    if key is None:
        return str(partition)
    return f"{partition}/{hashlib.blake2b(key, digest_size=8).hexdigest()}"


def joined(chain: str, link: str) -> str:
    """Return the chain with `link` appended, cut to LINKS_MAX links."""
    return " ".join([*chain.split(), link][-LINKS_MAX:])


def waiting_partitions(headers: bytes) -> dict[int, str]:
    """Return the wholly blocked partitions in a message's serialized headers, each mapped to the
    error text for a message sent to it.
    """
    if MARK not in headers:
        return {}
    try:
        chain = app_pb2.Headers.FromString(headers).values.get(HEADER, "")
    except DecodeError:
        return {}  # the worker rejects malformed headers
    links = (link for link in chain.split()[-LINKS_MAX:] if link.isascii() and link.isdigit())
    partitions = (int(link) for link in links if len(link) <= _DIGITS_MAX)
    return {partition: refusal(partition) for partition in partitions}


def refusal(partition: int) -> str:
    """Return the error text for a message that would deadlock on this partition."""
    return (
        f"partition {partition} waits for the reply to this message, which would wait for itself:"
        " a handler sends to its own partition, or to one that waits for it. Do not await such a"
        " reply in the handler (send from a task or goroutine of its own), or let keys run"
        " independently of each other (Worker(concurrency='key') in Python, worker.ByKey in Go),"
        " or do the work in the handler itself"
    )
