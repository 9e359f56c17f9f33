"""Checks the reminders and tells of a turn, whichever language the turn is written in."""

import math
import secrets

from parti._context.tracing import current_span_headers
from parti._limits import HEADERS_BYTES_MAX
from parti.entities import _limits as limits
from parti.entities._model.activity import Turn
from parti.entities._model.storable import entity_key, within_limit
from parti.entities._model.wire import PLANS, Plan, pack
from parti_common.formats.trace_context import trace_headers


def add_tell(turn: Turn, kind: str, key: str, plan: Plan) -> None:
    """Add a tell, which continues the current trace; raise ValueError if it is too large."""
    if current := current_span_headers(HEADERS_BYTES_MAX):
        plan.headers = current
    elif turn.given_headers:
        plan.headers = dict(trace_headers(turn.given_headers))
    turn.tells.append((kind, entity_key(key), _counted(turn, plan)))


def add_reminder(turn: Turn, name: str, plan: Plan, *, unnamed: bool, keeps_time: bool) -> None:
    """Set a reminder, replacing the one of that name; raise ValueError if it is too large.

    With `keeps_time`, it takes over the next time of that one, if both have the same schedule.
    """
    plan.nonce, earlier = secrets.randbits(63), turn.reminders.get(name)
    is_first = not (turn.erases or name in turn.reminders)  # it replaces the stored one
    continues = keeps_time and earlier and has_same_schedule(PLANS.unpack(earlier[1]), plan)
    if continues and earlier:
        plan.at_ms = earlier[0]
    data = _counted(turn, plan)
    if keeps_time and is_first:
        turn.repeating |= {name}
    elif turn.repeating and not continues:
        turn.repeating -= {name}
    if unnamed and (earlier or is_first):
        turn.unnamed = [*turn.unnamed, (name, plan, earlier[1] if earlier else None)]
    turn.reminders[name] = plan.at_ms, data


def has_same_schedule(one: Plan, other: Plan) -> bool:
    """Return whether two reminders have the same method, and the same period or cron schedule."""
    return (one.method, one.every_ms) == (other.method, other.every_ms)


def _counted(turn: Turn, plan: Plan) -> bytes:
    data = within_limit(pack(plan), "call")
    turn.count(len(data) + limits.ROW_BYTES)
    return data


def checked_span_ms(span_ms: float, what: str) -> int:
    """Round a reminder's delay or period; raise ValueError if it is too long to store."""
    if abs(span_ms) > limits.SPAN_S_MAX * 1000:
        raise ValueError(f"the {what} of a reminder must be below 1,000 years")
    return round(span_ms)


def delay_ms(span_ms: float) -> int:
    """Check a reminder's delay, and round it up from whole microseconds."""
    checked_span_ms(span_ms, "delay")
    return math.ceil(round(span_ms, 3))
