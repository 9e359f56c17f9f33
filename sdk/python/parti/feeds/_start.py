"""Determine the position at which the new owner of a partition continues.

In order of priority: a position set by a user, the position in the application's database, the
checkpoint, and `Feed.start`. A partition created by a split uses its nearest ancestor's position.
"""

import contextlib
from datetime import datetime

from msgspec.structs import replace

from parti._arguments import kind_of
from parti._errors import PartiError
from parti._kv.client import Kv
from parti._serving.owned_partition import OwnedPartition
from parti.feeds._crashes import inherited
from parti.feeds._feed import Feed
from parti.feeds._proofs import PositionLostError, check_proof, proofs_joined, proven
from parti.feeds._source import Source, SourceError
from parti.feeds._tasks import in_own_task
from parti_common.formats.checkpoints import Checkpoint, Slot, checkpoint_of


def slots_of(feed: Feed, owned: OwnedPartition) -> list[Slot]:
    """Return the checkpoint identifiers of a partition and of those it was split from, nearest
    first.
    """
    return [Slot(feed.name, n, owned.partition % n) for n in reversed(owned.lineage.counts)]


async def first_checkpoint(feed: Feed, owned: OwnedPartition, kv: Kv) -> tuple[Checkpoint, int]:
    """Return the checkpoint that this epoch starts with, and the current revision of its key."""
    source, epoch = feed.source, owned.epoch
    stored, revision = await _stored(slots_of(feed, owned), kv)
    if stored is not None and stored.epoch > epoch and not owned.may_run():
        raise SourceError(f"epoch {epoch} is over: epoch {stored.epoch} has taken the position")
    if not source.replayable:
        old = stored or Checkpoint(epoch)
        first = Checkpoint(epoch, dead_letters=old.dead_letters, gaps=old.gaps, volatile=True)
        return first, revision
    if stored is not None and stored.volatile:  # the feed's name had another kind of source
        stored = None
    if stored is not None:
        _check(stored, source, epoch)
        stored = proofs_joined(inherited(stored, epoch))
    handled = await position_in_database(feed, owned)
    first = replace(stored or Checkpoint(epoch), epoch=epoch, handled=handled, lag=None, error="")
    if first.stopped and not first.wanted:
        return first, revision
    partition = owned.partition % source.partitions
    if first.wanted or stored is None or not _checkpoint_is_current(stored, feed, handled):
        if not first.wanted:
            # The database's position has no proof, so the checkpoint's has to reveal a loss.
            await check_proof(source, partition, first.position)
        wanted = first.wanted or (f"after:{handled}" if handled else feed.start)
        position = await _resolved(source, partition, wanted)
        first = replace(first, position=position, ahead=(), wanted="", stopped="")
    position = await proven(source, partition, first.position)
    return replace(first, position=position, source_partitions=source.partitions), revision


async def position_in_database(feed: Feed, owned: OwnedPartition) -> str:
    """Return the position in the application's database, or "" if there is none.

    This also raises the fence of each slot, from the partition's own up to the first ancestor with
    a position. That ancestor's owner has already fenced the older slots.
    """
    if feed.positions is None:
        return ""
    for one in slots_of(feed, owned):
        position: object = await in_own_task(feed.positions(str(one), owned.epoch))
        if not isinstance(position, str | None):
            raise SourceError(f"positions must return text or None, not {kind_of(position)}")
        if position:
            return position
    return ""


async def store_error(
    slot: Slot, owned: OwnedPartition, kv: Kv, text: str, *, stop: bool = False
) -> None:
    """Store in the checkpoint why its partition does not start, so that it counts as stalled.

    A former owner leaves the checkpoint of a later epoch alone. While this owner holds the lease no
    later epoch exists, so a higher stored epoch comes from another cluster and gets the error too.
    With `stop`, no later owner reads either, until a user sets the position.
    """
    with contextlib.suppress(PartiError):
        entry = await kv.get(slot.key)
        stored = Checkpoint(0) if entry is None else checkpoint_of(entry.value)
        if stored is None or stored.error == text:
            return
        if stored.epoch <= owned.epoch or owned.may_run():
            stored = replace(stored, error=text, lag=None, stopped=text if stop else stored.stopped)
            await kv.cas(slot.key, stored.encoded(), expect=0 if entry is None else entry.revision)


async def _stored(slots: list[Slot], kv: Kv) -> tuple[Checkpoint | None, int]:
    own, revision = slots[0], 0
    for slot in slots:
        if (entry := await kv.get(slot.key)) is None:
            continue
        found = _decoded(slot, entry.value)
        if slot == own:
            revision = entry.revision
        # After a split, only the child that keeps its parent's number inherits the checkpoint's
        # counters.
        if slot.partition != own.partition:
            found = replace(found, dead_letters=0, gaps=0, strays=None, stray_text="")
        # A checkpoint with neither an epoch nor a requested position holds only a start-up error.
        if found.epoch or found.wanted:
            return found, revision
    return None, revision


def _decoded(slot: Slot, value: bytes) -> Checkpoint:
    checkpoint = checkpoint_of(value)
    if checkpoint is None:
        raise SourceError(f"the key {slot.key} holds no checkpoint: delete it, or rename the feed")
    return checkpoint


def _checkpoint_is_current(stored: Checkpoint, feed: Feed, handled: str) -> bool:
    """Return whether to start from the checkpoint instead of the database's position `handled`.

    The database does not record skipped records, so a checkpoint that agrees with it is at least as
    far. With `start="new"`, resolving the start again would skip the records published since.
    """
    if feed.positions is None or stored.handled == handled:
        return True
    return not handled and feed.start == "new"


def _check(stored: Checkpoint, source: Source, epoch: int) -> None:
    """Raise SourceError if the owner of `epoch` must not continue from `stored`."""
    if stored.epoch > epoch and not stored.wanted:
        raise PositionLostError(
            f"the stored position has epoch {stored.epoch}, but the partition is at epoch "
            f"{epoch}, as after a copy from another cluster: confirm a position with "
            "`parti feeds set-position`"
        )
    if not stored.wanted and stored.source_partitions != source.partitions:
        raise SourceError(
            f"{source.name} had {stored.source_partitions} partitions and has {source.partitions} "
            "now, so its positions are invalid: choose new ones with `parti feeds set-position`"
        )


async def _resolved(source: Source, partition: int, wanted: str | datetime) -> str:
    if isinstance(wanted, datetime):
        return await source.position_at(partition, wanted)
    kind, _, value = wanted.partition(":")
    if kind in ("first", "after"):
        return value
    return await source.position_at(partition, datetime.fromisoformat(value) if value else None)
