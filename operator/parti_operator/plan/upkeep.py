"""The actions that continue while an invalid spec or a rejected write blocks a cluster. Pure.

The operator withdraws its own drains and cordons, renews certificates, and protects the claims.
None of this reads the spec, which may be a placeholder, or replaces a pod.
"""

from dataclasses import replace

from parti_operator.actions import Action, ApplyChild, SetIntent, WriteCertificate
from parti_operator.children import CRON_JOB_KIND
from parti_operator.names import TEMPLATE_HASH_ANNOTATION
from parti_operator.observed import ChildKey, KubeObject, Observed, RefusedTemplate
from parti_operator.plan.membership.intents import plan_intents
from parti_operator.plan.model.cluster_state import ClusterState
from parti_operator.plan.model.progress import hold
from parti_operator.plan.model.values import Plan
from parti_operator.plan.planner import STEP_MS, UNSETTLED_MS
from parti_operator.plan.rollout.certificates import plan_renewals
from parti_operator.plan.rollout.objects import plan_retention


def with_upkeep(refusal: Plan, observed: Observed, now_ms: int) -> Plan:
    """Add intent withdrawals and certificate renewals to the plan for an invalid spec."""
    if observed.deleting:
        return refusal
    state = ClusterState(observed, now_ms)
    intents = plan_intents(state, {}, may_remove=False)
    status = {
        **refusal.status,
        "intents": [record.as_status() for record in intents.records] or None,
        "roll": hold(state.roll.status),
        "scaling": hold(state.status.get("scaling")),
    }
    rest_ms = UNSETTLED_MS if intents.records else refusal.requeue_after_ms
    return replace(
        refusal,
        actions=(*plan_retention(state), *plan_renewals(state), *intents.actions),
        status={name: value for name, value in status.items() if value is not None},
        requeue_after_ms=STEP_MS if intents.actions else rest_ms,
    )


def refused_template(action: Action, observed: Observed, message: str) -> RefusedTemplate | None:
    """Return the refusal to plan around if the rejected action changes the pod template."""
    if not isinstance(action, ApplyChild):
        return None
    child = action.child
    live = observed.children.get(ChildKey(child["kind"], child["metadata"]["name"]))
    if live is None or _template_hash(child) == _template_hash(live):
        return None
    return RefusedTemplate(_template_hash(child), message)


def _template_hash(child: KubeObject) -> str:
    return str((child["metadata"].get("annotations") or {}).get(TEMPLATE_HASH_ANNOTATION, ""))


def after_refusal(action: Action, observed: Observed, now_ms: int) -> tuple[SetIntent, ...]:
    """Return the intents to withdraw after Kubernetes rejected a write that blocks all steps.

    Return none for a destructive action: it follows a drain, which would then repeat endlessly.
    """
    if action.destructive or not isinstance(action, ApplyChild | WriteCertificate):
        return ()
    if isinstance(action, ApplyChild) and action.child["kind"] == CRON_JOB_KIND:
        return ()  # The rejected action is the plan's last, so it has blocked no other action.
    return plan_intents(ClusterState(observed, now_ms), {}, may_remove=False).actions
