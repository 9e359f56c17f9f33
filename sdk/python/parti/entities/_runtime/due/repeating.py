"""Lets a repeating reminder that is set again keep its time, so that it loses no run.

This needs the stored row. A loaded entity remembers which call such a row has, so setting the same
reminder in each turn needs one query, and no write.
"""

from msgspec.structs import replace
from xxhash import xxh3_128_digest

from parti.entities._model.activity import Turn
from parti.entities._model.plans import has_same_schedule
from parti.entities._model.wire import PLANS, Plan, pack
from parti.entities._runtime.common import Common
from parti.entities._runtime.due.stored_rows import stored_reminder
from parti.entities._runtime.records import Effect, LoadedEntity


async def keep_times(common: Common, effect: Effect, turn: Turn) -> None:
    """Give each of `turn.repeating` the time of its stored row; raise GiveBack if that is unknown.

    A reminder that changes nothing is taken out of the turn. One with other arguments is *revised*.
    """
    loaded = effect.loaded
    for name in sorted(turn.repeating):
        if (own := turn.reminders.get(name)) is None:
            continue
        plan: Plan = PLANS.unpack(own[1])
        mark = _mark(loaded, plan)
        if (loaded.repeating or {}).get(name) == mark:
            del turn.reminders[name]
            continue
        if effect.source is not None and effect.source.name == name:
            row = effect.due[effect.source[:3]]  # its next tick
        else:
            row = await stored_reminder(common, loaded, name)
        if row is None or turn.reminders.get(name) is not own:  # a task may have set it meanwhile
            continue
        stored: Plan = PLANS.unpack(row.call)
        if _mark(loaded, stored) == mark:
            loaded.repeating = {**(loaded.repeating or {}), name: mark}
            del turn.reminders[name]
        elif has_same_schedule(stored, plan):
            revised = replace(stored, args=plan.args, exact=plan.exact, members=plan.members)
            turn.reminders[name] = row.at_ms, pack(revised)
            turn.revised |= {name}


def remember(loaded: LoadedEntity, turn: Turn) -> None:
    """Note the repeating reminders of a turn that has succeeded."""
    known = {x: y for x, y in (loaded.repeating or {}).items() if x not in turn.reminders}
    for name in turn.repeating:
        if own := turn.reminders.get(name):
            known[name] = _mark(loaded, PLANS.unpack(own[1]))
    loaded.repeating = known or None


def _mark(loaded: LoadedEntity, plan: Plan) -> bytes:
    """Return a hash of a reminder's schedule and call, valid until an erasure or a repair."""
    call = (plan.method, plan.every_ms, plan.args, plan.exact, plan.members)
    return xxh3_128_digest(pack((loaded.edits, *call)))
