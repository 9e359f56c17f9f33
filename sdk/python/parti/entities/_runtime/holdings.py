"""Takes and releases a worker's partitions in the database. The fence is set before any read."""

from __future__ import annotations

import asyncio
import contextlib
import math
import secrets
from collections.abc import Callable

from parti._serving.handler import GiveBack
from parti.entities import _limits as limits
from parti.entities._runtime.common import Batcher, Common, DatabaseUnavailableError
from parti.entities._runtime.database_check import DatabaseCheck
from parti.entities._runtime.memory import Memory
from parti.entities._runtime.receipts import Receipts
from parti.entities._runtime.records import Holding
from parti.entities.stores import Fence, Taken
from parti_common.net.backoff import Backoff


class FencedError(Exception):
    """This worker may not take the partition: it has a later owner, or the database is wrong."""


class Holdings:
    """The partitions that this worker holds in the database."""

    def __init__(
        self, common: Common, memory: Memory, cluster_id: Callable[[], str], database: DatabaseCheck
    ) -> None:
        self.held: dict[int, Holding] = {}
        self.changed = asyncio.Event()  # wakes the scheduler to poll for reminders and tells
        # A fence that was refused because the database belongs to another cluster.
        self._refused = asyncio.Queue[Fence](1)
        self._common = common
        self._memory = memory
        self._cluster_id = cluster_id
        self._takes = Batcher[Fence, Taken](common, lambda x: common.database.take(cluster_id(), x))
        self._database = database
        self._checks = Batcher[bool, str](common, lambda x: database.conflict(record=any(x)))
        self._retaking: dict[int, asyncio.Task[None]] = {}
        self._unavailable: dict[int, str] = {}

    def of(self, partition: int) -> Holding:
        """Return this worker's record of a partition; raise GiveBack while it does not hold it."""
        holding = self.held.get(partition)
        if holding is None:
            raise GiveBack(self._unavailable.get(partition, ""), after=limits.GIVE_BACK_S)
        return holding

    async def take(self, modulus: int, partition: int, epoch: int) -> None:
        """Take a partition; raise FencedError, or DatabaseUnavailableError after retries."""
        loop = asyncio.get_running_loop()
        deadline, backoff = loop.time() + limits.TAKE_S_MAX, Backoff()
        while True:
            try:
                return await self._take(Fence(modulus, partition, epoch, secrets.randbits(62)))
            except DatabaseUnavailableError:
                if loop.time() >= deadline:
                    raise
            await asyncio.sleep(backoff.next_s(limits.DATABASE_RETRIES))

    async def adopted(self) -> None:
        """Return when the database, having refused this cluster, has been transferred to it."""
        # Only `take` tells the database's owner. Epoch 0 displaces no worker.
        probe = (await self._refused.get())._replace(epoch=0)
        while True:
            await asyncio.sleep(limits.RETAKE_PAUSE_S)
            with contextlib.suppress(DatabaseUnavailableError):  # which `DatabaseHealth` reports
                taken = await self._common.ask(
                    self._common.database.take(self._cluster_id(), [probe])
                )
                if taken.cluster_id == self._cluster_id():
                    break
        if self._refused.full():
            self._refused.get_nowait()

    def release(self, partition: int) -> None:
        self._unavailable.pop(partition, None)
        if retaking := self._retaking.pop(partition, None):
            retaking.cancel()
        if holding := self.held.pop(partition, None):
            holding.dropped = True
            holding.receipts.forget(math.inf)
            self._memory.drop(holding)

    def reload(self, holding: Holding, why: str) -> None:
        """Drop a partition from memory, and try to take it again in the background."""
        if not holding.dropped:
            partition = holding.fence.partition
            self._common.warn("reload", f"reloading partition {partition}: {why}")
            self.release(partition)
            self._unavailable[partition] = why
            self._retaking[partition] = self._common.spawn(self._retake(holding.fence))

    async def tidy(self) -> None:
        """Evict idle entities, and delete expired receipts from memory and the database."""
        now_ms = self._common.now_ms()
        self._memory.tidy()
        for holding in self.held.values():
            holding.receipts.forget(now_ms)
        if self.held:
            with contextlib.suppress(DatabaseUnavailableError):
                await self._common.ask(self._common.database.prune(now_ms - limits.RECEIPT_MS_MIN))

    async def _retake(self, fence: Fence) -> None:
        while True:
            try:
                return await self.take(*fence[:3])
            except (DatabaseUnavailableError, FencedError) as error:
                self._unavailable[fence.partition] = str(error)
                self._common.warn("retake", f"cannot reload partition {fence.partition}: {error}")
            await asyncio.sleep(limits.RETAKE_PAUSE_S)

    async def _take(self, fence: Fence) -> None:
        common = self._common
        await self._check_database(record=False)
        taken = await self._takes.ask(fence)
        if taken.cluster_id != self._cluster_id() and not self._refused.full():
            self._refused.put_nowait(fence)
        if fence.token not in taken.tokens:
            raise FencedError(_refusal(fence, taken, self._cluster_id()))
        # Record the database's id only now, when it is certain that no other cluster owns the
        # database.
        if self._database.unconfirmed:
            await self._check_database(record=True)
        now_ms = common.now_ms()
        rows = await common.ask(common.database.receipts(fence, now_ms))
        holding = Holding(fence, taken.buckets, Receipts(common.counts), now_ms)
        try:
            for number, row in enumerate(rows, 1):
                holding.receipts.restore(row, holding.holds, now_ms)
                if number % limits.BATCH_ITEMS_MAX == 0:
                    # Yield to the event loop, which loading millions of remembered answers would
                    # block.
                    await asyncio.sleep(0)
        except BaseException:
            holding.receipts.forget(math.inf)
            raise
        self.held[fence.partition] = holding
        self.changed.set()

    async def _check_database(self, *, record: bool) -> None:
        if conflict := await self._checks.ask(record):
            raise FencedError(conflict)


def _refusal(fence: Fence, taken: Taken, cluster_id: str) -> str:
    remedy = "if this cluster replaces the former one, start with an empty database or run"
    cause = f"the database knows a later owner of partition {fence.partition}"
    if taken.cluster_id != cluster_id:
        cause = f"the database belongs to cluster {taken.cluster_id}"
    command = f"python -m parti.entities adopt STORE {cluster_id}"
    command += " (on Kubernetes: kubectl parti entities NAME adopt)"
    return f"{cause}; {remedy}: {command}"
