"""Read the checkpoints of feeds from the store when metrics are scraped."""

from collections.abc import Callable

from parti_common.formats.checkpoints import (
    PREFIX,
    Checkpoint,
    Slot,
    checkpoint_of,
    current,
    slot_of,
)
from parti_kv.limits import RANGE_ITEMS_MAX
from parti_kv.store import KvStore
from parti_shard.member.member import Member

# Limits the pages of checkpoints that a scrape reads, because it blocks the event loop.
PAGES_MAX = 64


def feeds_of(member: Member) -> dict[str, list[Checkpoint]]:
    """Return the checkpoints of the member's partitions by feed."""
    table = member.table
    return owned_checkpoints(
        member.store, lambda p: p < table.partitions and table.owner[p] == member.me
    )


def owned_checkpoints(store: KvStore, owns: Callable[[int], bool]) -> dict[str, list[Checkpoint]]:
    """Return the checkpoints of owned partitions by feed, so that members' values can be summed."""
    found: dict[Slot, Checkpoint] = {}
    after = None
    for _ in range(PAGES_MAX):
        page = store.page(PREFIX.encode(), after, RANGE_ITEMS_MAX)
        for item in page.items:
            slot = slot_of(item.key)
            if (
                slot
                and owns(slot.partition)
                and (one := checkpoint_of(item.record.value)) is not None
            ):
                found[slot] = one
        if not page.more:
            break
        after = page.items[-1].key
    by_feed: dict[str, list[Checkpoint]] = {}
    for slot, checkpoint in current(found).items():
        by_feed.setdefault(slot.feed, []).append(checkpoint)
    return by_feed
