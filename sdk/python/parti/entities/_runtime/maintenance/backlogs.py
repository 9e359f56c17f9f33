"""Cancels an entity's waiting tells in batches, so that a backlog may have any size.

A batch deletes from the front of a sequence. If it ends inside one, its last tell stays as a
postponed one that does nothing. So the rest waits for the next batch, or runs in order if none
follows.
"""

from contextlib import aclosing

from parti.entities import _limits as limits
from parti.entities._model.wire import PLANS
from parti.entities._runtime.code import RefusedError
from parti.entities._runtime.common import Common
from parti.entities._runtime.due.erasure import stored_rows
from parti.entities._runtime.due.tell_sequences import CANCELLED, cancelled, rewrite
from parti.entities._runtime.maintenance.listing import row_of_method
from parti.entities._runtime.records import Effect
from parti.entities.stores._tell_sequences import sequence_of
from parti_common.formats.entity_calls import ALL_TELLS


async def cancel_batch(common: Common, effect: Effect, name: str, first: str) -> dict[str, object]:
    """Let an effect delete the next tells of the named one's sender; return how many, and whether
    more remain. `ALL_TELLS` selects those of all senders, and "" also the reminders.

    The result has the `name` and `first` of the next batch, which so passes no deleted row.
    """
    if name not in ("", ALL_TELLS) and not sequence_of(name):
        row = await row_of_method(common, effect.loaded, name, tells_only=True)
        if row is None:
            text = f"{name!r} is not a tell whose sender is known, nor the method of a failing one"
            raise RefusedError(f"{text}: cancel it with cancel-reminder, or name no tell")
        name = row.name
    count, last, more = 0, None, False
    prefix = sequence_of(name) or name
    async with aclosing(stored_rows(common, effect.loaded, prefix, first)) as rows:
        async for row in rows:
            if more := len(effect.due) >= limits.CANCELLED_PER_COMMIT:
                if last is not None and sequence_of(last.name) == sequence_of(row.name) != "":
                    at_ms = common.now_ms() + limits.CANCELLED_PAUSE_MS
                    rewrite(effect, [cancelled(last, at_ms)])
                break
            effect.due[row[:3]], last = None, row
            count += not row.call or PLANS.unpack(row.call).method != CANCELLED
    effect.loaded.edits += 1
    effect.size_bytes += len(effect.due) * limits.ROW_BYTES
    return {"cancelled": count, "more": more, "name": name, "first": last.name if last else first}
