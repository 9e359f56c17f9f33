"""The steps of a commit that do not wait: from effects to writes, and back to their outcomes."""

from collections import deque
from collections.abc import Callable

from parti.entities._model.wire import pack
from parti.entities._runtime.chosen_ids import owner_id
from parti.entities._runtime.receipts import Receipt
from parti.entities._runtime.records import Effect, HeldPartition, Outcome, new_tuple
from parti.entities.stores import EntityId, Fence, Saved, Write


def begin_saving(effect: Effect) -> None:
    """Show a queued effect to the later calls of its entity and partition."""
    held = effect.loaded.held
    effect.loaded.unsaved = effect
    effect.revision, effect.loaded.revision = effect.loaded.revision, None
    if not held.dropped:
        held.receipts.saving(effect.receipts)
    if effect.due:
        held.agenda.changing(effect.due, [effect.due[name] for name in effect.revised])


def take_batch(queue: deque[Effect], target_bytes: int) -> list[Effect]:
    """Remove and return the first effects of a queue, until they have reached a size."""
    batch, size_bytes, take = [], 0, queue.popleft
    while queue and size_bytes < target_bytes:
        effect = take()
        batch.append(effect)
        size_bytes += effect.size_bytes
    return batch


def by_partition(effects: list[Effect]) -> dict[HeldPartition, list[Effect]]:
    """Group the effects that can still be saved, and settle the others."""
    groups: dict[HeldPartition, list[Effect]] = {}
    for effect in effects:
        if effect.loaded.held.dropped:
            effect.settle(Outcome.NOT_SAVED, "an earlier turn of its partition was not saved")
        else:
            groups.setdefault(effect.loaded.held, []).append(effect)
    return groups


def merged(held: HeldPartition, effects: list[Effect]) -> Write:
    """Merge effects into one write with the last change of each row, as a statement requires."""
    states: dict[EntityId, Saved | None] = {}
    for effect in effects:
        states.update(effect.states)
    data, until_ms = b"", 0
    if receipts := _receipts(effects):
        data, until_ms = pack(receipts), receipts[0][2]
        for receipt in receipts:
            until_ms = max(until_ms, receipt[2])
    write = Write(held.fence, states, {}, data, until_ms, {}, [], {}, [])
    for effect in effects:
        _add_rest(write, effect)
    return write


def _add_rest(write: Write, effect: Effect) -> None:
    """Add what an effect has besides its states and receipts."""
    if effect.erases:
        write.erased.append(owner := owner_id(effect.loaded.id))
        write.calls = {x: y for x, y in write.calls.items() if not x.startswith(owner)}
    if effect.kept is not None:
        write.calls[effect.kept[0]] = effect.kept[1]
    if effect.due or effect.attempts:
        write.due.update(effect.due)
        for row in effect.attempts:
            write.due[row.kind, row.key, row.name] = row
        # Another partition may have sent a tell, so this one's fence does not reveal its loss.
        stored = filter(None, (effect.source, *effect.attempts))
        write.tells += [(x.kind, x.key, x.name) for x in stored if x.name.startswith("~")]
        write.tells += effect.rewritten
    if effect.revision is not None:
        write.revisions.setdefault(effect.loaded.id, effect.revision)


def confirm(
    held: HeldPartition, group: list[Effect], write: Write, on_due: Callable[[Effect], None]
) -> int:
    """Settle the effects of a saved write, and return the number of turns among them.

    `on_due` gets each effect that has changed reminders or tells.
    """
    if write.receipts and not held.dropped:
        held.receipts.saved(write, _receipts(group))
    fence, turns = held.fence, 0
    held.fence = new_tuple(Fence, (fence[0], fence[1], fence[2], fence.token + 1))
    for effect in group:
        turns += effect.is_turn
        if effect.due:
            held.agenda.saved()
            on_due(effect)
        effect.settle(Outcome.SAVED)
    return turns


def _receipts(effects: list[Effect]) -> list[Receipt]:
    receipts: list[Receipt] = []
    for effect in effects:
        receipts.extend(effect.receipts)
    return receipts
