"""Report a refused request, or one that keeps failing, in the status. Pure.

The plan's status was computed before the action failed. A refusal (RBAC, a quota, an invalid pod
template) lasts until a user fixes it, so the change has failed at once. Any other failure may end
by itself, and first gets `timeouts.failure` like every other cause of Degraded.
"""

from collections.abc import Mapping
from typing import Any

from parti_operator.names import ConditionType, EventReason
from parti_operator.plan.model.timestamps import elapsed_ms
from parti_operator.plan.rollout.release import holds
from parti_operator.plan.status.conditions import (
    Condition,
    as_conditions,
    degraded_since,
    message_of,
    row_of,
)
from parti_operator.plan.status.outcome import stalled

_REASON = EventReason.ACTION_FAILED.value
_TEXT_CHARS_MAX = 2_000

Status = Mapping[str, Any]


def with_refused_action(
    status: Status, before: Status, text: str, now_ms: int, patience_ms: int = 0
) -> dict[str, Any]:
    """Return the planned `status`, Degraded by the error, and Stalled after `patience_ms` of that.

    `before` is the stored status.
    """
    parts = (text[:_TEXT_CHARS_MAX], message_of(status, ConditionType.DEGRADED))
    stalls = elapsed_ms(degraded_since(before), now_ms) >= patience_ms
    return _degraded(status, before, "; ".join(filter(None, parts)), now_ms, stalls=stalls)


def with_failed_pass(before: Status, text: str, now_ms: int) -> dict[str, Any]:
    """Return the stored status, Degraded by an error that has kept a pass from making a new one."""
    return _degraded(before, before, text[:_TEXT_CHARS_MAX], now_ms, stalls=False)


def reports_failure(status: Status) -> bool:
    """Return whether the status is Degraded by a refused or failing request."""
    return (row_of(status, ConditionType.DEGRADED) or {}).get("reason") == _REASON


def _degraded(
    status: Status, before: Status, message: str, now_ms: int, *, stalls: bool
) -> dict[str, Any]:
    failed = [Condition(ConditionType.DEGRADED, "True", _REASON, message)]
    if stalls:
        failed += stalled(_REASON, message)
    elif not holds(status, ConditionType.STALLED):
        failed.append(Condition(ConditionType.RECONCILING, "True", _REASON, message))
    rows = as_conditions(failed, before, status.get("observedGeneration", 0), now_ms)
    merged = {row["type"]: row for row in (*status.get("conditions", ()), *rows)}
    phase = status.get("phase", "Pending")
    return {
        **status,
        "phase": "Degraded" if phase == "Ready" else phase,
        "conditions": list(merged.values()),
    }
