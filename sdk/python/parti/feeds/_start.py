"""Where the new owner of a partition goes on.

In this order: where a person wants it; at the position in the application's database; at the
checkpoint; where the feed says. A partition that was split off takes its nearest ancestor's.
"""

from __future__ import annotations

import contextlib
from datetime import datetime

from msgspec.structs import replace

from parti._arguments import kind_of
from parti._errors import PartiError
from parti._kv.client import Kv
from parti._serving.owned_partition import OwnedPartition
from parti.feeds._crashes import inherited
from parti.feeds._feed import Feed
from parti.feeds._source import Source, SourceError
from parti.feeds._tasks import apart
from parti_common.formats.checkpoints import Checkpoint, Slot, checkpoint_of


def slots_of(feed: Feed, tenure: OwnedPartition) -> list[Slot]:
    """The partition's own, then those of its ancestors, the nearest first."""
    return [Slot(feed.name, n, tenure.partition % n) for n in reversed(tenure.lineage.counts)]


async def first_checkpoint(feed: Feed, tenure: OwnedPartition, kv: Kv) -> tuple[Checkpoint, int]:
    """What this epoch begins with, and the revision of the slot's key that it follows from."""
    source, epoch = feed.source, tenure.epoch
    stored, revision = await _stored(slots_of(feed, tenure), kv)
    if stored is not None:
        _check(stored, source, epoch, leased=tenure.may_run())
        stored = inherited(stored, epoch)
    handled = await position_in_database(feed, tenure)
    first = replace(stored or Checkpoint(epoch), epoch=epoch, handled=handled, lag=None, error="")
    if first.wanted or stored is None or not _holds(stored, feed, handled):
        wanted = first.wanted or (f"after:{handled}" if handled else feed.start)
        position = await _resolved(source, tenure.partition % source.partitions, wanted)
        first = replace(first, position=position, ahead=(), wanted="")
    return replace(first, source_partitions=source.partitions), revision


async def position_in_database(feed: Feed, tenure: OwnedPartition) -> str:
    """Raises the fences too, up to the first slot with a position: its owner did the rest."""
    if feed.positions is None:
        return ""
    for one in slots_of(feed, tenure):
        position: object = await apart(feed.positions(str(one), tenure.epoch))
        if not isinstance(position, str | None):
            raise SourceError(f"positions must return text or None, not {kind_of(position)}")
        if position:
            return position
    return ""


async def note_error(slot: Slot, tenure: OwnedPartition, kv: Kv, text: str) -> None:
    """Store in the checkpoint why its partition does not start, so that it counts as stalled.

    A former owner leaves the checkpoint of a later epoch alone. While this owner holds the lease no
    later epoch exists, so a higher stored epoch comes from another cluster and gets the error too.
    """
    with contextlib.suppress(PartiError):
        entry = await kv.get(slot.key)
        stored = Checkpoint(0) if entry is None else checkpoint_of(entry.value)
        if stored is None or stored.error == text:
            return
        if stored.epoch <= tenure.epoch or tenure.may_run():
            noted = replace(stored, error=text, lag=None)
            await kv.cas(slot.key, noted.encoded(), expect=0 if entry is None else entry.revision)


async def _stored(slots: list[Slot], kv: Kv) -> tuple[Checkpoint | None, int]:
    own, revision = slots[0], 0
    for slot in slots:
        if (entry := await kv.get(slot.key)) is None:
            continue
        found = _decoded(slot, entry.value)
        if slot == own:
            revision = entry.revision
        if slot.partition != own.partition:  # one child goes on counting
            found = replace(found, dead_letters=0, gaps=0)
        if found.epoch or found.wanted:  # otherwise it only says why nothing has begun
            return found, revision
    return None, revision


def _decoded(slot: Slot, value: bytes) -> Checkpoint:
    checkpoint = checkpoint_of(value)
    if checkpoint is None:
        raise SourceError(f"the key {slot.key} holds no checkpoint: delete it, or rename the feed")
    return checkpoint


def _holds(stored: Checkpoint, feed: Feed, handled: str) -> bool:
    """Whether a checkpoint counts, given the position in the application's database.

    The database does not hear of records that were passed over, so a checkpoint that agrees with it
    knows more. And to start at "new" a second time would skip what came in between.
    """
    if feed.positions is None or stored.handled == handled:
        return True
    return not handled and feed.start == "new"


def _check(stored: Checkpoint, source: Source, epoch: int, *, leased: bool) -> None:
    """Raise SourceError if the owner of `epoch` must not continue from `stored`."""
    if stored.epoch > epoch:
        if not leased:
            raise SourceError(f"epoch {epoch} is over: epoch {stored.epoch} has taken the position")
        if not stored.wanted:
            raise SourceError(
                f"the stored position has epoch {stored.epoch}, but the partition is at epoch "
                f"{epoch}, as after a copy from another cluster: confirm a position with "
                "`parti feeds set-position`"
            )
    if not stored.wanted and stored.source_partitions != source.partitions:
        raise SourceError(
            f"{source.name} had {stored.source_partitions} partitions and has {source.partitions} "
            "now, so its positions do not hold: choose new ones with `parti feeds set-position`"
        )


async def _resolved(source: Source, partition: int, wanted: str | datetime) -> str:
    if isinstance(wanted, datetime):
        return await source.position_at(partition, wanted)
    kind, _, value = wanted.partition(":")
    if kind in ("first", "after"):
        return value
    return await source.position_at(partition, datetime.fromisoformat(value) if value else None)
