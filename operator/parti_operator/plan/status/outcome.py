"""Compute Reconciling and Stalled, by which Helm and Flux judge a change (kstatus). Pure.

At most one of them is True. With neither, the cluster serves and matches its spec. A pipeline fails
as soon as it sees Stalled, so that condition is never about an earlier template, and a problem that
may resolve itself first gets `timeouts.failure`.
"""

from parti_common.kube.clusters import TOLERATED_REASONS
from parti_operator.names import ConditionType
from parti_operator.plan.model.cluster_state import ClusterState
from parti_operator.plan.model.pod_health import is_outdated
from parti_operator.plan.rollout.release import is_template_pending
from parti_operator.plan.status.conditions import Condition, degraded_since, row_of
from parti_operator.plan.status.findings import Findings

CONFLICT_MS = (
    30_000  # time for Helm or the garbage collector to delete an object that is in the way
)

_Cause = tuple[str, str]  # a reason and a message


def outcome(state: ClusterState, found: Findings, others: list[Condition]) -> list[Condition]:
    """Return Reconciling and Stalled, given the other conditions."""
    known = {condition.type: condition for condition in others}
    if known[ConditionType.DEGRADED].reason in TOLERATED_REASONS:
        known[ConditionType.DEGRADED] = Condition(ConditionType.DEGRADED, "False", "AsExpected")
    if failure := _failure(state, found, known[ConditionType.DEGRADED]):
        return stalled(*failure)
    reconciling = Condition(ConditionType.RECONCILING, "False", "Reconciled")
    if work := _work(found, known):
        reconciling = Condition(ConditionType.RECONCILING, "True", work.reason, work.message)
    return [reconciling, Condition(ConditionType.STALLED, "False", "AsExpected")]


def stalled(reason: str, message: str) -> list[Condition]:
    """Return Reconciling and Stalled for a change that has failed."""
    return [
        Condition(ConditionType.RECONCILING, "False", "Stalled"),
        Condition(ConditionType.STALLED, "True", reason, message),
    ]


def _work(found: Findings, known: dict[ConditionType, Condition]) -> Condition | None:
    """Return the condition that shows why the cluster is not as its spec asks, or None."""
    if found.held:
        return known[ConditionType.PAUSED]
    expected = {
        ConditionType.DEGRADED: "False",
        ConditionType.PROGRESSING: "False",
        ConditionType.READY: "True",
    }
    return next((known[kind] for kind in expected if known[kind].status != expected[kind]), None)


def _failure(state: ClusterState, found: Findings, degraded: Condition) -> _Cause | None:
    """Return why the current spec will not be reached without a user, or None."""
    if degraded.status != "True" or state.spec.paused or state.observed.deleting:
        return None
    cause = degraded.reason, degraded.message
    if found.refused or found.encryption.refusal:
        return cause if _degraded_ms(state) >= CONFLICT_MS else None
    if found.release.refusal and (refused := state.observed.refused_template) is not None:
        is_overdue = _degraded_ms(state) >= state.spec.timeouts.failure_ms
        return cause if refused.is_final or is_overdue else None
    return None if is_template_pending(state) else _failure_of_pods(state, found, cause)


def _failure_of_pods(state: ClusterState, found: Findings, degraded: _Cause) -> _Cause | None:
    seen, roll = state.observed.stateful_set, found.rolling.status
    if seen is None or not seen.update_revision:
        return _recorded_failure(state)
    if roll is not None and roll.get("revision") == seen.update_revision and found.rolling.stalled:
        return "RollStalled", found.rolling.stalled
    if roll is not None or any(is_outdated(state, pod) for pod in state.desired_pods):
        return None  # the newest template may be the repair
    if state.leaving and not found.scaling.stalled:
        return None  # and so may a scale-down
    return degraded if _degraded_ms(state) >= state.spec.timeouts.failure_ms else None


def _recorded_failure(state: ClusterState) -> _Cause | None:
    row = row_of(state.status, ConditionType.STALLED) or {}
    holds = (row.get("status"), row.get("observedGeneration")) == ("True", state.spec.generation)
    return (row["reason"], row.get("message", "")) if holds else None


def _degraded_ms(state: ClusterState) -> int:
    since = degraded_since(state.status)
    return state.since_ms(since) if since else 0
