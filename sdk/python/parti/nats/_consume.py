"""`consume`: runs the records of a subject in the worker that owns an item."""

import contextlib
from collections.abc import Callable, Iterator, Sequence
from typing import Any

from parti._items.runs import Item, Job
from parti._items.shares import current_share
from parti._serving.owned_partition import OwnedPartition
from parti.nats._durable import Durable
from parti.nats._durable_reader import DurableReader, RecordHandler
from parti.nats._server import shared_server
from parti_common.net.backoff import Backoff, Schedule


async def consume(
    item: Item,
    stream: str,
    subject: str,
    handle: RecordHandler,
    *,
    prefix: str = "",
    durable: str = "",
    servers: str | Sequence[str] | None = None,
    domain: str | None = None,
    **options: Any,
) -> None:
    """Await `handle` for each record of a subject, in order, inside `@worker.each`.

    In a move, it finishes the running record and gives back the next one. Failures of the handler
    and of the broker are logged and counted by the worker, and tried again after a growing pause.

    Args:
        item: the item that the function has received.
        stream: the name of an existing stream.
        subject: may have wildcards, and `{{.PartitionID}}` for the item's name.
        handle: gets a message of nats-py, which is acknowledged when it returns.
        prefix: names the application. The durable consumer's name is made of it, the item and the
            subject, as arloliu/parti does with its consumer prefix.
        durable: the consumer's whole name, in place of `prefix`. Each item needs its own.
        servers: by default `NATS_URL`. Items with equal arguments share a connection to a stream.
        domain: the JetStream domain.
        **options: passed to `nats.connect`.
    """
    consumer = Durable(item.name, subject, prefix, durable)
    if (share := current_share.get(None)) is None:
        raise RuntimeError("call consume inside a function of @worker.each: it needs the lease")
    async with shared_server(stream, servers, options, domain) as server:
        await DurableReader(_ItemOwner(item, *share), server, consumer, handle).run()


class _ItemOwner:
    """An item's lease and failure counts (`Owner`)."""

    def __init__(self, item: Item, job: Job, owned: OwnedPartition) -> None:
        self._item, self._job, self._owned = item, job, owned

    async def leased(self) -> None:
        await self._owned.leased()

    def held(self) -> bool:
        return self._owned.held()

    @contextlib.contextmanager
    def finishing(self) -> Iterator[Callable[[], bool]]:
        with self._job.finishing(self._item):
            yield lambda: self._owned.assignment.ending and self._owned.held()

    def failed(self, error: BaseException) -> None:
        self._job.failed(self._item, error)

    async def pause(self, backoff: Backoff, schedule: Schedule) -> None:
        await self._job.pause(self._item, backoff, schedule)
