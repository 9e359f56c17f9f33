"""Takes and releases a worker's partitions in the database. The fence is set before any read.

A take starts a fence's token at a random value, and each commit increments it. So the stored token
is never below the confirmed one, unless the database has lost commits in a restore or a failover.
"""

import asyncio
import contextlib
import secrets
from collections import deque
from collections.abc import Callable
from typing import Final

from parti._serving.handler import GiveBack
from parti.entities import _limits as limits
from parti.entities._runtime.batcher import Batcher
from parti.entities._runtime.common import Common, logger
from parti.entities._runtime.database_check import DatabaseCheck
from parti.entities._runtime.database_errors import DatabaseUnavailableError
from parti.entities._runtime.due.timetable import Timetable
from parti.entities._runtime.indexed_receipts import IndexedReceipts
from parti.entities._runtime.memory import Memory
from parti.entities._runtime.records import HeldPartition
from parti.entities._runtime.saved_rows import SavedRows
from parti.entities.stores import Fence, Taken
from parti_common.net.backoff import Backoff

_COMMITS_MAX: Final = 1 << 40  # tokens that are further apart come from different takes
_UNANSWERED_TAKES_MAX: Final = 4_096


class FencedError(Exception):
    """This worker may not take the partition: it has a later owner, or the database is wrong."""


class HeldPartitions:
    """The partitions that this worker holds in the database."""

    def __init__(
        self, common: Common, memory: Memory, cluster_id: Callable[[], str], database: DatabaseCheck
    ) -> None:
        self.held: dict[int, HeldPartition] = {}
        self.timetable = Timetable()
        self.changed = asyncio.Event()  # wakes the scheduler to poll for reminders and tells
        # A fence that was refused because the database belongs to another cluster.
        self._refused = asyncio.Queue[Fence](1)
        self._common = common
        self._memory = memory
        self._cluster_id = cluster_id
        self._takes = Batcher[Fence, Taken](common, lambda x: common.database.take(cluster_id(), x))
        # The tokens of takes that failed. One may arrive late, which is no loss of commits.
        self._unanswered = deque[int](maxlen=_UNANSWERED_TAKES_MAX)
        self._fences = Batcher[Fence, list[Fence]](common, common.database.stored_fences)
        self._database = database
        self._checks = Batcher[bool, str](common, lambda x: database.conflict(record=any(x)))
        self._retaking: dict[int, asyncio.Task[None]] = {}
        self._unavailable: dict[int, str] = {}
        self._rows = SavedRows(common, common.database.receipt_rows(), memory.trim)

    def of(self, partition: int) -> HeldPartition:
        """Return this worker's record of a partition; raise GiveBack while it does not hold it."""
        held = self.held.get(partition)
        if held is None:
            raise GiveBack(self._unavailable.get(partition, ""), after=limits.GIVE_BACK_S)
        return held

    async def take(self, modulus: int, partition: int, epoch: int) -> None:
        """Take a partition; raise FencedError, or DatabaseUnavailableError after retries."""
        loop = asyncio.get_running_loop()
        deadline, backoff = loop.time() + limits.TAKE_S_MAX, Backoff()
        while True:
            fence = Fence(modulus, partition, epoch, secrets.randbits(62))
            try:
                return await self._take(fence)
            except DatabaseUnavailableError:
                self._unanswered.append(fence.token)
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
        if held := self.held.pop(partition, None):
            held.dropped = True
            self.timetable.remove(held)
            held.receipts.clear()
            self._memory.drop(held)

    def reload(self, held: HeldPartition, why: str, *, is_fenced: bool = False) -> None:
        """Drop a partition from memory, and try to take it again in the background.

        With `is_fenced`, the log gets the cause that the stored fence shows.
        """
        if not held.dropped:
            partition = held.fence.partition
            if is_fenced:  # in its own task, because the partition's release ends the retake
                self._common.spawn(self._log_rejection(held.fence, why))
            else:
                self._common.warn("reload", f"reloading partition {partition}: {why}")
            self.release(partition)
            self._unavailable[partition] = why
            self._retaking[partition] = self._common.spawn(self._retake(held.fence))

    async def tidy(self) -> None:
        """Evict idle entities, verify the fences, and delete expired receipts everywhere."""
        now_ms = self._common.now_ms()
        self._memory.tidy()
        self._rows.forget(now_ms)
        for held in self.held.values():
            held.receipts.forget(now_ms)
        if self.held:
            with contextlib.suppress(DatabaseUnavailableError):
                await self._verify()
                await self._common.ask(self._common.database.prune(now_ms - limits.RECEIPT_MS_MIN))

    async def _verify(self) -> None:
        """Reload the partitions whose stored fence is not the one that the database confirmed."""
        confirmed = {held: held.fence for held in self.held.values()}
        found = await self._common.ask(self._common.database.stored_fences([*confirmed.values()]))
        stored = {fence[:2]: fence for fence in found}
        for held, fence in confirmed.items():
            if not _is_current(stored.get(fence[:2]), fence):
                self.reload(held, self._why_stale(found, fence))

    async def _log_rejection(self, fence: Fence, why: str) -> None:
        with contextlib.suppress(DatabaseUnavailableError):  # which is logged
            why = f"{why}: {self._why_stale(await self._fences.ask(fence), fence)}"
        self._common.warn("reload", f"reloading partition {fence.partition}: {why}")

    def _why_stale(self, found: list[Fence], confirmed: Fence) -> str:
        """Return why the database no longer accepts what this worker holds of a partition."""
        stored = next((one for one in found if one[:2] == confirmed[:2]), None)
        if stored is None:
            return "the partition's fence is gone, as after a split, `adopt` or a restore"
        if stored.epoch > confirmed.epoch:
            return _taken_over(stored, confirmed)
        if stored.token in self._unanswered:
            return "an earlier attempt to take the partition has arrived late"
        if not _is_current(stored, confirmed):
            return "the database has lost commits"
        return "a saved state or tell was changed by something other than this worker"

    async def _retake(self, fence: Fence) -> None:
        """Take a partition again, and report the commits that the database has lost.

        Only a successful take shows that another stored fence was not that of a later owner.
        """
        found, later = None, list[Fence]()
        while True:
            try:
                if found is None:  # read it only once, because a take overwrites it
                    found = await self._fences.ask(fence)
                await self.take(*fence[:3])
                break
            except (DatabaseUnavailableError, FencedError) as error:
                if isinstance(error, FencedError):
                    later += [
                        x for x in found or () if x[:2] == fence[:2] and x.epoch > fence.epoch
                    ]
                    found = []
                # The refusal's remedies are for a new cluster, and harmful after a mere move.
                why = _taken_over(later[0], fence) if later else str(error)
                self._unavailable[fence.partition] = why
                self._common.warn("retake", f"cannot reload partition {fence.partition}: {why}")
            await asyncio.sleep(limits.RETAKE_PAUSE_S)
        # A missing fence shows no loss, because `adopt` deletes all of them.
        stored = next((one for one in found if one[:2] == fence[:2]), fence)
        if (lost := _lost_commits(stored, fence)) and stored.token not in self._unanswered:
            self._common.counts.lost_commits += lost
            logger.error(
                "the database has lost at least %d confirmed commits of partition %d, as after a "
                "restore or a failover to a standby that lagged; its entities continue from the "
                "older state. See the runbook PartiDatabaseLostCommits",
                *(lost, fence.partition),
            )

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
        receipts, now_ms = IndexedReceipts(common, fence, self._rows), common.now_ms()
        try:
            await receipts.load(now_ms)
        except BaseException:
            receipts.clear()
            raise
        self.held[fence.partition] = HeldPartition(
            fence, taken.buckets, receipts, now_ms, serial=taken.serial
        )
        self.timetable.add(self.held[fence.partition])
        self.changed.set()

    async def _check_database(self, *, record: bool) -> None:
        if conflict := await self._checks.ask(record):
            raise FencedError(conflict)


def _is_current(stored: Fence | None, confirmed: Fence) -> bool:
    """Return whether the database has all confirmed commits, and no other take since."""
    return stored is not None and 0 <= stored.token - confirmed.token < _COMMITS_MAX


def _lost_commits(stored: Fence, confirmed: Fence) -> int:
    """Return at least how many commits are lost, given that the partition has no later owner."""
    if _is_current(stored, confirmed):
        return 0
    behind = confirmed.token - stored.token
    return behind if 0 < behind < _COMMITS_MAX else 1  # the take itself is lost


def _taken_over(stored: Fence, confirmed: Fence) -> str:
    return (
        f"another worker has taken the partition under epoch {stored.epoch}, as when this one was "
        f"frozen or cut off during epoch {confirmed.epoch}"
    )


def _refusal(fence: Fence, taken: Taken, cluster_id: str) -> str:
    cause = f"the database knows a later owner of partition {fence.partition}"
    if taken.cluster_id != cluster_id:
        cause = f"the database belongs to cluster {taken.cluster_id}"
    return (
        f"{cause}; if this cluster replaces the former one, run: python -m parti.entities adopt "
        f"STORE {cluster_id} (on Kubernetes: kubectl parti entities NAME adopt). To delete all "
        "entities instead, stop the workers and run: parti entities reset STORE"
    )
