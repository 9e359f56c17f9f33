"""Write the checkpoints of all feeds of a worker, batched into transactions.

Each write compares the key's revision with the one that its writer last saw. A new owner writes
before it reads records, so a former owner cannot commit afterwards. Only one round of writes runs
at a time: a partition's periodic and final commits never race, and the final commits of a handover
share a round.
"""

import asyncio
import contextlib
import logging
from collections.abc import Callable, Iterator

from parti._errors import PartiError
from parti._kv.client import Kv
from parti._kv.values import Compare, Get, Put
from parti._limits import KV_COMPARES_MAX
from parti.feeds import _limits as limits
from parti_common.formats.checkpoints import Checkpoint, Slot, checkpoint_of
from parti_common.tasks import gather

logger = logging.getLogger("parti.feeds")


class Claim:
    """One owner's right to write one checkpoint, held as the key's last known revision."""

    def __init__(self, slot: Slot, revision: int, checkpoint: Callable[[], Checkpoint]) -> None:
        self.slot = slot
        self.revision = revision
        self.checkpoint = checkpoint
        self.lost = asyncio.Event()  # set when another writer has changed the key
        self.stored = b""

    def found(self, revision: int, value: bytes) -> None:
        """Handle a failed comparison, given the key's current revision and value.

        If the value is an earlier write of this owner whose outcome was unknown, adopt its
        revision. Otherwise the claim is lost.
        """
        if revision == self.revision:
            return
        theirs = checkpoint_of(value)
        if theirs is None or theirs.wanted or theirs.epoch != self.checkpoint().epoch:
            self.lost.set()
        else:
            self.revision, self.stored = revision, value


def interval_s(transactions: int, share: float) -> float:
    """Return the pause after a round of commits, for a worker that owns `share` of all
    partitions.
    """
    allowed_per_s = limits.CLUSTER_COMMITS_PER_S * share
    wanted_s = transactions / allowed_per_s if allowed_per_s > 0 else 0
    return min(max(wanted_s, limits.COMMIT_EVERY_S_MIN), limits.COMMIT_EVERY_S_MAX)


class Commits:
    def __init__(self, kv: Kv, share: Callable[[], float]) -> None:
        self.kv = kv
        self._failing = False
        self._share = share
        self._due: set[Claim] = set()
        self._has_due = asyncio.Event()
        self._urgent = asyncio.Event()
        self._round_over = asyncio.Event()
        self._writing: set[Claim] = set()

    def soon(self, claim: Claim) -> None:
        if claim not in self._due:
            self._due.add(claim)
            self._has_due.set()

    async def now(self, claim: Claim, timeout_s: float) -> bool:
        """Write the checkpoint at once and return whether it is stored. It must not change
        meanwhile.
        """
        if claim.lost.is_set():
            return False
        self.soon(claim)
        self._urgent.set()
        try:
            async with asyncio.timeout(timeout_s):
                while claim in self._due or claim in self._writing:
                    await self._round_over.wait()
        except TimeoutError:
            return False
        return not claim.lost.is_set()

    async def check_for_writers(self, claim: Claim) -> None:
        """Read the key, to detect another writer even when there is nothing to commit."""
        with contextlib.suppress(PartiError):
            entry = await self.kv.get(claim.slot.key, timeout=limits.COMMIT_S_MAX)
            if entry is None or entry.revision > claim.revision:
                # Force a write of the checkpoint; its revision check shows whether another writer
                # changed it.
                claim.stored = b""
                self.soon(claim)

    async def run(self) -> None:
        while True:
            await self._has_due.wait()
            self._has_due.clear()
            self._urgent.clear()
            self._writing, self._due = self._due, set()
            batches = list(_batches(self._writing))
            await gather(*map(self._write, batches))
            self._writing = set()
            self._round_over.set()
            self._round_over.clear()
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(interval_s(len(batches), self._share())):
                    await self._urgent.wait()

    async def _write(self, batch: dict[Claim, bytes]) -> None:
        try:
            result = await self.kv.txn(
                [Compare(claim.slot.key, revision=claim.revision) for claim in batch],
                [Put(claim.slot.key, value) for claim, value in batch.items()],
                [Get(claim.slot.key) for claim in batch],
                timeout=limits.COMMIT_S_MAX,
            )
        except PartiError as error:
            if not self._failing:
                logger.warning("positions are not stored, so records may run again: %s", error)
            self._failing = True
            for claim in batch:
                claim.stored = b""  # the write may or may not have been applied
                self.soon(claim)
            return
        self._failing = False
        for (claim, value), action in zip(batch.items(), result.actions, strict=True):
            if result.succeeded:
                claim.revision, claim.stored = result.revision, value
            else:
                claim.found(action.revision, action.value)
                self.soon(claim)
                self._urgent.set()


def _batches(claims: set[Claim]) -> Iterator[dict[Claim, bytes]]:
    """Yield the changed checkpoints in batches that fit into one transaction."""
    batch: dict[Claim, bytes] = {}
    size_bytes = 0
    for claim in claims:
        if claim.lost.is_set() or (value := claim.checkpoint().encoded()) == claim.stored:
            continue
        batch[claim] = value
        size_bytes += len(value)
        if len(batch) == KV_COMPARES_MAX or size_bytes >= limits.COMMIT_BYTES_TARGET:
            yield batch
            batch, size_bytes = {}, 0
    if batch:
        yield batch
