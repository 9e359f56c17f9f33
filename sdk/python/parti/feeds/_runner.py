"""Run a worker's feeds: open each source once, and read it in every owned partition.

A misconfigured source stops the worker, before it attaches if the broker is reachable. An
unreachable broker does not: the worker serves direct messages, and the feed starts when the broker
is back.
"""

import asyncio
import contextlib
import functools
import logging
from collections.abc import AsyncIterator, Callable, Iterable

from parti._arguments import listed
from parti._client import Client
from parti._errors import NotExecuted
from parti._serving.assignment_state import Concurrency
from parti._serving.health_checks import AsyncCheck
from parti._serving.outbox import Outbox
from parti._serving.owned_partition import OwnedPartition
from parti._transport.calls import Backoff
from parti._values import Message
from parti.feeds import _key_routing as key_routing
from parti.feeds import _limits as limits
from parti.feeds import _tasks as tasks
from parti.feeds._commits import Commits
from parti.feeds._feed import Feed
from parti.feeds._proofs import PositionLostError
from parti.feeds._reading import Reading, Shared
from parti.feeds._reports import RecordCounts, keep_reporting
from parti.feeds._retries import FailureLog, describe
from parti.feeds._source import Source, SourceError
from parti.feeds._start import first_checkpoint, store_error
from parti_common.formats.checkpoints import Slot
from parti_common.tasks import gather, start_task
from parti_common.untraced import in_untraced_task

logger = logging.getLogger("parti.feeds")


class _Connection:
    """Opens a source, with retries, in a separate task that cancelling a reader does not affect."""

    def __init__(self, source: Source, on_open: Callable[[Source], None]) -> None:
        self.tried = asyncio.Event()
        self.failure = ""  # why the source is not open yet
        self.opening = start_task(self._open(), name="parti-feed-open")
        self._source = source
        self._on_open = on_open
        self._refusal = ""

    def check(self, count: int) -> None:
        """Raise SourceError if the source was refused or does not fit `count` partitions (0:
        unknown).
        """
        if self._refusal:
            raise SourceError(self._refusal)
        if count and self.opening.done():
            self._source.check(count)

    async def close(self) -> None:
        await tasks.end([self.opening])
        await self._close_source()

    async def _open(self) -> None:
        backoff, failure_log = Backoff(), FailureLog()
        while True:
            try:
                async with tasks.guarded_call():
                    await in_untraced_task(self._source.open())
                self._on_open(self._source)
            except SourceError as error:
                self._refusal = describe(error)
            except Exception as error:  # noqa: BLE001 - any error of the broker's client
                self.failure = f"not connected: {describe(error)}"
                self.tried.set()
                await self._close_source()
                await failure_log.pause(f"{self._source.name} is not connected", error, backoff)
                continue
            self.tried.set()
            return

    async def _close_source(self) -> None:
        try:
            async with tasks.guarded_call():
                await self._source.close()
        except Exception as error:  # noqa: BLE001 - any error of the broker's client
            logger.warning("%s was not closed: %s", self._source.name, describe(error))


class Feeds:
    """All feeds of a worker (`PartitionTask`)."""

    def __init__(
        self, sources: Iterable[Source | Feed], concurrency: Concurrency, records_max: int
    ) -> None:
        given = listed(sources, (Source, Feed), "parti.feeds.Source or Feed")
        self._feeds = [one if isinstance(one, Feed) else Feed(one) for one in given]
        if len({feed.name for feed in self._feeds}) < len(self._feeds):
            raise ValueError(
                "two feeds have the same name: give another with Feed(source, name=...)"
            )
        if concurrency != "partition" and any(feed.positions for feed in self._feeds):
            raise ValueError('positions= needs concurrency="partition"')
        self._records_max = min(records_max, limits.WINDOW_RECORDS_MAX)
        self._share = 0.0  # the fraction of all partitions that this worker owns
        self._open: list[tuple[Shared, _Connection]] = []
        self._records = RecordCounts()
        self._committing: asyncio.Task[None] | None = None
        self._sharing_keys = [feed for feed in self._feeds if not feed.separate_keys]
        # The first feed that was opened; all other feeds must hash keys in the same way.
        self._first_open: Feed | None = None

    def check_key(self, message: Message, count: int) -> NotExecuted | None:
        """Return an error if the message's key has its records in another partition
        (`KeyCheck`).
        """
        key_routing.restore_key(message)
        if not message.key or not self._sharing_keys:
            return None
        feed = self._first_open or self._sharing_keys[0]
        return key_routing.refusal(message, count, feed.name, feed.source.hash_of)

    def _check_hash(self, source: Source) -> None:
        for feed in self._sharing_keys:
            if feed.source is not source:
                continue
            first = self._first_open = self._first_open or feed
            if source is not first.source and not key_routing.agree(
                source.hash_of, first.source.hash_of
            ):
                raise SourceError(
                    f"{first.name} and {feed.name} use different hashes, so one key could run in "
                    "two places: use one hash, or Feed(source, separate_keys=True)"
                )

    @contextlib.asynccontextmanager
    async def opened(self, client: Client) -> AsyncIterator[None]:
        commits = Commits(client.kv, lambda: self._share)
        suspects = asyncio.Lock()
        connections: dict[int, _Connection] = {}
        async with contextlib.AsyncExitStack() as stack:
            for feed in self._feeds:
                if (connection := connections.get(id(feed.source))) is None:
                    connection = connections[id(feed.source)] = _Connection(
                        feed.source, self._check_hash
                    )
                    stack.push_async_callback(connection.close)
                shared = Shared(feed, commits, self._records_max, suspects, self._records)
                self._open.append((shared, connection))
            count = await _partition_count(client)
            for connection in connections.values():
                await connection.tried.wait()
                connection.check(count)
            self._committing = start_task(commits.run(), name="parti-feed-commits")
            stack.push_async_callback(tasks.end, [self._committing])
            yield

    async def report(self, outbox: Outbox) -> None:
        """Report on the feeds to the sidecar, until cancelled."""
        await keep_reporting(self._records, self._connected, outbox)

    def health_checks(self) -> dict[str, AsyncCheck]:
        """Return a check of the broker for each source that has one, by the check's name."""
        by_source = {id(feed.source): feed for feed in reversed(self._feeds)}
        return {
            f"feed {feed.name}": functools.partial(self._check_broker, feed)
            for feed in by_source.values()
            if type(feed.source).check_broker is not Source.check_broker
        }

    async def _check_broker(self, feed: Feed) -> None:
        connection = next(each for shared, each in self._open if shared.feed is feed)
        if not connection.opening.done():
            raise ConnectionError(connection.failure)
        await in_untraced_task(feed.source.check_broker())

    def _connected(self) -> dict[str, bool]:
        """Return whether each feed reaches its broker, without those for which that is unknown."""
        connected: dict[str, bool] = {}
        for shared, connection in self._open:
            if not connection.opening.done():
                connected[shared.feed.name] = False
            elif len(verdicts := set(shared.reaches_broker.values())) == 1:
                connected[shared.feed.name] = verdicts.pop()
        return connected

    async def run_in(self, owned: OwnedPartition) -> None:
        assert self._committing is not None
        followers = [_Follower(shared, connection, owned) for shared, connection in self._open]
        running = [start_task(one.run(), name="parti-feed") for one in followers]
        self._share += 1 / owned.lineage.partitions
        try:
            watched = [*running, self._committing]
            ended, _ = await asyncio.wait(watched, return_when=asyncio.FIRST_COMPLETED)
            # These tasks finish only by raising, so re-raise the error of the one that ended.
            await gather(*ended)
        finally:
            self._share -= 1 / owned.lineage.partitions
            await tasks.end(running)
            await gather(*(one.reading.close() for one in followers if one.reading))


class _Follower:
    """Reads one feed in one partition, and restarts whenever another writer sets its position."""

    def __init__(self, shared: Shared, connection: _Connection, owned: OwnedPartition) -> None:
        self.reading: Reading | None = None
        self._shared = shared
        self._connection = connection
        self._owned = owned
        self._slot = Slot(shared.feed.name, owned.lineage.partitions, owned.partition)

    async def run(self) -> None:
        connection, kv = self._connection, self._shared.commits.kv
        while not connection.opening.done():
            await store_error(self._slot, self._owned, kv, connection.failure)
            await asyncio.wait({connection.opening}, timeout=limits.POLL_EVERY_S)
        connection.check(self._slot.partitions)
        while True:
            self.reading = await self._begin()
            await self.reading.run()
            await self.reading.close()

    async def _begin(self) -> Reading:
        shared, slot = self._shared, self._slot
        kv = shared.commits.kv
        backoff = Backoff()
        while True:
            await self._owned.leased()
            try:
                async with tasks.guarded_call():
                    first, revision = await first_checkpoint(shared.feed, self._owned, kv)
            except Exception as error:  # noqa: BLE001 - from the store, application or broker
                stop = isinstance(error, PositionLostError)
                await store_error(slot, self._owned, kv, describe(error), stop=stop)
                await shared.failure_log.pause(f"{slot} does not start", error, backoff)
            else:
                return Reading(shared, self._owned, slot, first, revision)


async def _partition_count(client: Client) -> int:
    """Return the cluster's partition count, or 0 on failure; each assignment checks it again."""
    with contextlib.suppress(TimeoutError, NotExecuted):
        async with (
            asyncio.timeout(limits.CALL_S_MAX),
            contextlib.aclosing(client.watch_table()) as changes,
        ):
            async for change in changes:
                return change.partitions
    return 0
