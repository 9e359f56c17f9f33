"""Runs or cancels failing reminders and tells of many entities with one query and one commit.

The caller has listed them, and each is changed only if it still fails. Only a sequence's first tell
can fail, so the tells behind it keep their order.

A batch waits only for the lock of its message's entity. Rows of entities that are busy or in
another partition are returned, and the caller sends them again under the key of the first.
"""

from collections.abc import Sequence
from contextlib import ExitStack

from msgspec.structs import replace
from xxhash import xxh3_64_intdigest

from parti.entities import _limits as limits
from parti.entities._model.wire import PLANS, Plan, pack
from parti.entities._runtime.admission import Admission, acquire_turn
from parti.entities._runtime.common import Common
from parti.entities._runtime.due.erasure import is_own_reminder
from parti.entities._runtime.due.status import status_of
from parti.entities._runtime.due.stored_rows import only, read_spans
from parti.entities._runtime.due.tell_sequences import cancelled, rewrite
from parti.entities._runtime.maintenance.listing import Position
from parti.entities._runtime.records import Effect, LoadedEntity, until_saved
from parti.entities._runtime.request import Request
from parti.entities.stores import Due
from parti.entities.stores._tell_sequences import FIRST_MS, sequence_of


def run_now(effect: Effect, row: Due, plan: Plan, now_ms: int) -> None:
    """Let an effect make a row due."""
    call = pack(replace(plan, attempts=0, leads=bool(sequence_of(row.name))))
    rewrite(effect, [row._replace(at_ms=max(FIRST_MS, min(row.at_ms, now_ms)), call=call)])
    effect.loaded.edits += 1


def cancel(effect: Effect, row: Due, now_ms: int) -> None:
    """Let an effect delete a row. The later tells of its sequence then run."""
    effect.due[row[:3]] = cancelled(row, now_ms) if sequence_of(row.name) else None
    effect.size_bytes += limits.ROW_BYTES
    effect.loaded.edits += 1


async def lock_entities(
    admission: Admission, request: Request, rows: Sequence[Position], locks: ExitStack
) -> dict[str, LoadedEntity]:
    """Return the entities that can be changed now, by key. `locks` releases them."""
    own, memory = request.loaded, admission.memory
    assert own.lock is not None
    await acquire_turn(request)
    locks.callback(own.lock.release)
    locked = {own.id[1]: own}
    for key, _ in rows:
        if key not in locked and own.held.holds(xxh3_64_intdigest(key.encode())):
            loaded = memory.enter(own.held, (own.id[0], key))
            locks.callback(memory.leave, loaded)
            assert loaded.lock is not None
            if loaded.lock.try_acquire():
                locks.callback(loaded.lock.release)
                locked[key] = loaded
    for loaded in locked.values():
        await until_saved(loaded)
    return locked


async def change_failing(
    common: Common,
    locked: dict[str, LoadedEntity],
    rows: Sequence[Position],
    statuses: Sequence[str],
    *,
    cancels: bool,
) -> tuple[list[Effect], list[Position]]:
    """Return the effects for the rows that have one of the statuses, and the rows to send again."""
    again = [row for row in rows if row[0] not in locked]
    spans = [only((*locked[key].id, name)) for key, name in rows if key in locked]
    effects: dict[str, Effect] = {}
    for row in (row for found in await read_spans(common, spans) for row in found):
        if not row.call:  # the batch has reached its size
            again.append(row[1:3])
            continue
        plan: Plan = PLANS.unpack(row.call)
        if status_of(row, plan) in statuses and not (cancels and is_own_reminder(plan)):
            effect = effects.setdefault(row.key, Effect(locked[row.key], is_turn=False))
            if cancels:
                cancel(effect, row, common.now_ms())
            else:
                run_now(effect, row, plan, common.now_ms())
    return [*effects.values()], again
