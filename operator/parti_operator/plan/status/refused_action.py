"""Report a permanently rejected action in the status. Pure.

The plan's status was computed before the action failed. Such a rejection (RBAC, a quota, an invalid
pod template) lasts until a user fixes it, so an Event alone is not enough.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from parti_operator.names import ConditionType
from parti_operator.plan.status.conditions import Condition, as_conditions, message_of
from parti_operator.plan.status.outcome import stalled

_REASON = "ActionFailed"
_TEXT_CHARS_MAX = 2_000


def with_refused_action(
    status: Mapping[str, Any], before: Mapping[str, Any], text: str, now_ms: int
) -> dict[str, Any]:
    """Return the planned `status`, Degraded and Stalled by the error; `before` is stored."""
    parts = (text[:_TEXT_CHARS_MAX], message_of(status, ConditionType.DEGRADED))
    message = "; ".join(filter(None, parts))
    failed = [
        Condition(ConditionType.DEGRADED, "True", _REASON, message),
        *stalled(_REASON, message),
    ]
    rows = as_conditions(failed, before, status.get("observedGeneration", 0), now_ms)
    changed = {row["type"]: row for row in rows}
    phase = status.get("phase")
    return {
        **status,
        "phase": "Degraded" if phase == "Ready" else phase,
        "conditions": [changed.get(row["type"], row) for row in status.get("conditions", ())],
    }
