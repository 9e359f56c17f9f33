"""`@worker.each(name)`: the partition task that runs the items of one set in owned partitions."""

import asyncio
import contextlib
import logging
from collections.abc import AsyncIterator, Coroutine, Sequence
from typing import Any

from parti import _limits as limits
from parti._arguments import check_function
from parti._client import Client
from parti._errors import PartiError
from parti._items.names import Names, Place
from parti._items.runs import ItemFunction, Job
from parti._items.shares import Share
from parti._kv.client import Kv
from parti._kv.values import Entry
from parti._serving.assignments import Ownership
from parti._serving.handler import is_async
from parti._serving.lanes import Runners
from parti._serving.owned_partition import OwnedPartition
from parti._transport import calls as transport
from parti._values import boottime_ms
from parti_common.formats.items import prefix_of
from parti_common.tasks import gather, start_task

logger = logging.getLogger("parti.items")


def register(ownership: Ownership, set_name: str, function: ItemFunction) -> None:
    """Register the function for a set of items with a worker that has not started yet."""
    check_function(function, "function for items")
    if not is_async(function):
        raise TypeError("the function for items must be `async def`: a thread cannot be cancelled")
    if any(
        isinstance(one, Each) and one.job.set_name == set_name for one in ownership.partition_tasks
    ):
        raise ValueError(f"this worker has a function for the items of {set_name} already")
    ownership.partition_tasks.append(Each(Job(set_name, function, ownership.counts)))


class Each:
    """The `PartitionTask` of one set. All partitions share its names, reads and lease timer."""

    _kv: Kv  # the key-value store's client, set by `opened`
    _channel: Any  # the gRPC channel to the sidecar, likewise

    def __init__(self, job: Job) -> None:
        self.job = job
        self._prefix = prefix_of(job.set_name)
        self._names = Names(self._prefix, self._changed)
        self._shares: dict[Place, Share] = {}
        self._reading = asyncio.Semaphore(limits.ITEM_READS_MAX)
        # The handler tasks and lease of the worker's newest connection to its sidecar.
        self._runners: Runners | None = None
        self._tasks: set[asyncio.Task[None]] = set()

    @contextlib.asynccontextmanager
    async def opened(self, client: Client) -> AsyncIterator[None]:
        """Load the set's names before the worker attaches; its items run elsewhere until then."""
        self._kv = client.kv
        self._channel = client._open_sidecar().channel  # noqa: SLF001 - hidden from applications
        self._spawn(self._names.follow(self._kv))
        try:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(limits.ITEM_LIST_MS / 1000):
                    await self._names.listed.wait()
            yield
        finally:
            self._cancel_tasks()
            await gather(*self._tasks, return_exceptions=True)

    async def run_in(self, owned: OwnedPartition) -> None:
        """Run the items of one partition."""
        if owned.runners is not self._runners:
            self._attached(owned.runners)
        place = owned.lineage.partitions, owned.partition
        share = self._shares[place] = Share(self.job, owned, self._names.at(place, self._shares))
        try:
            await share.serve(self._read)
        finally:
            del self._shares[place]

    def _attached(self, runners: Runners) -> None:
        # The worker has reconnected. Reload the names, because the store's revisions may repeat
        # after a forced quorum.
        if self._runners is not None:
            self._cancel_tasks()
            self._spawn(self._names.follow(self._kv))
        self._runners = runners
        self._spawn(self._guard_lease(runners))
        self._spawn(self.job.failing.keep_reporting(self._channel, self.job.set_name))

    async def _guard_lease(self, runners: Runners) -> None:
        """Cancel all items when the lease expires, because a frozen sidecar cannot report that."""
        while True:
            if runners.lease_until_ms <= boottime_ms():
                await asyncio.sleep(limits.ITEM_LEASE_READ_MS / 1000)
            left_ms = runners.lease_until_ms - boottime_ms()
            if left_ms <= 0:
                for share in self._shares.values():
                    share.stop_all()
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(left_ms / 1000 if left_ms > 0 else None):
                    await runners.prolonged.wait()

    def _changed(self, place: Place, name: bytes) -> None:
        if (share := self._shares.get(place)) is not None:
            share.recheck(name)

    async def _read(self, names: Sequence[bytes]) -> list[Entry | None]:
        """Read items, retrying until it succeeds. The limit on concurrent reads paces starts."""
        backoff = transport.Backoff()
        async with self._reading:
            while True:
                try:
                    return await gather(*(self._kv.get(self._prefix + n) for n in names))
                except PartiError as error:
                    if not backoff.failures:
                        logger.warning("cannot read the items of %s: %s", self.job.set_name, error)
                await asyncio.sleep(backoff.next_s())

    def _spawn(self, work: Coroutine[Any, Any, None]) -> None:
        task = start_task(work, name="parti-items")
        self._tasks.add(task)
        task.add_done_callback(self._ended)

    def _ended(self, task: asyncio.Task[None]) -> None:
        self._tasks.discard(task)
        if self._runners is not None:
            self._runners.crash.watch(task)

    def _cancel_tasks(self) -> None:
        for task in self._tasks:
            task.cancel()
