"""Report a permanently rejected action in the status. Pure.

The plan's status was computed before the action failed. Such a rejection (RBAC, a quota, an invalid
pod template) lasts until a user fixes it, so an Event alone is not enough.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from parti_operator.names import ConditionType
from parti_operator.plan.status.conditions import Condition, as_conditions

_REASON = "ActionFailed"
_TEXT_CHARS_MAX = 2_000


def with_refused_action(
    status: Mapping[str, Any], before: Mapping[str, Any], text: str, now_ms: int
) -> dict[str, Any]:
    """Return the planned `status` with Degraded set to the error; `before` is the stored status."""
    rows: list[Mapping[str, Any]] = list(status.get("conditions", ()))
    degraded = [_degraded(row, before, text, now_ms) for row in rows]
    phase = status.get("phase")
    return {
        **status,
        "phase": "Degraded" if phase == "Ready" else phase,
        "conditions": degraded,
    }


def _degraded(
    row: Mapping[str, Any], before: Mapping[str, Any], text: str, now_ms: int
) -> Mapping[str, Any]:
    if row.get("type") != ConditionType.DEGRADED:
        return row
    parts = [text[:_TEXT_CHARS_MAX], *([row["message"]] if row.get("message") else ())]
    condition = Condition(ConditionType.DEGRADED, "True", _REASON, "; ".join(parts))
    (made,) = as_conditions([condition], before, int(row["observedGeneration"]), now_ms)
    return made
