"""Checks the reminders and tells of a turn, whichever language the turn is written in."""

from __future__ import annotations

from parti.entities import _limits as limits
from parti.entities._model.activity import Turn
from parti.entities._model.wire import Plan, pack, within_limit


def counted(turn: Turn, plan: Plan) -> bytes:
    """Encode a plan and add its size to the turn's; raise ValueError if either is too large."""
    data = within_limit(pack(plan), "call")
    turn.size_bytes += len(data) + limits.ROW_BYTES
    if turn.size_bytes > limits.TURN_BYTES_MAX:
        raise ValueError(f"the tells and reminders of a turn exceed {limits.TURN_BYTES_MAX} bytes")
    return data


def checked_span_ms(span_ms: float, what: str) -> int:
    """Round a reminder's delay or period; raise ValueError if it is too long to store."""
    if abs(span_ms) > limits.SPAN_S_MAX * 1000:
        raise ValueError(f"the {what} of a reminder must be below 1,000 years")
    return round(span_ms)
