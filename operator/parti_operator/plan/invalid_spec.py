"""Report an invalid spec in the status of its PartiCluster. Pure.

A running cluster is left as it is, and the rest of its status is kept. `upkeep` adds the few
actions that still run.
"""

from collections.abc import Mapping
from typing import Any

from parti_operator.names import ConditionType, EventReason
from parti_operator.plan.model.values import Event, Plan
from parti_operator.plan.planner import IDLE_MS
from parti_operator.plan.status.conditions import Condition, as_conditions
from parti_operator.plan.status.outcome import stalled
from parti_operator.spec import InvalidSpecError


def refuse(resource: Mapping[str, Any], error: InvalidSpecError, now_ms: int) -> Plan:
    """Return a plan without actions that reports the error in the status and an Event."""
    before: Mapping[str, Any] = resource.get("status") or {}
    generation = int(resource["metadata"].get("generation", 1))
    status = {
        **before,
        "observedGeneration": generation,
        "phase": "Degraded",
        "conditions": as_conditions(_conditions(before, str(error)), before, generation, now_ms),
    }
    event = Event(EventReason.INVALID_SPEC, str(error), warning=True)
    return Plan((), status, (event,), IDLE_MS)


def _conditions(before: Mapping[str, Any], message: str) -> list[Condition]:
    """Return the previous conditions, except those that report the invalid spec."""
    known = {row.get("type"): row for row in before.get("conditions", ())}
    now = {
        ConditionType.PROGRESSING: Condition(
            ConditionType.PROGRESSING, "False", "Held", "changes are on hold"
        ),
        ConditionType.DEGRADED: Condition(ConditionType.DEGRADED, "True", "InvalidSpec", message),
        **{condition.type: condition for condition in stalled("InvalidSpec", message)},
    }
    return [now.get(kind) or _as_it_was(kind, known.get(kind)) for kind in ConditionType]


def _as_it_was(kind: ConditionType, row: Mapping[str, Any] | None) -> Condition:
    if row is None:
        return Condition(kind, "Unknown", "InvalidSpec", "not observed yet")
    return Condition(kind, str(row["status"]), str(row["reason"]), str(row.get("message", "")))
