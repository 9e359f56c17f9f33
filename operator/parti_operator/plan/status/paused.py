"""Describe the changes that a pause holds back, for the Paused condition. Pure."""

from collections.abc import Iterator

from parti_operator.actions import ApplyChild
from parti_operator.plan.model.cluster_state import ClusterState
from parti_operator.plan.rollout.certificates import plan_renewals
from parti_operator.plan.rollout.objects import plan_children, plan_claims
from parti_operator.plan.settings.member_facts import plan_descriptions, plan_policy
from parti_operator.plan.status.findings import Findings


def held_back(state: ClusterState, found: Findings) -> str:
    """Return the pending changes as one message, or "" if there are none."""
    return "; ".join((*_of_pods(state, found), *_of_cluster(state, found)))


def _of_pods(state: ClusterState, found: Findings) -> Iterator[str]:
    if found.quorum.actions:
        yield "the request for a new quorum"
    if not state.exists:
        yield "the bootstrap"
    if state.have != state.want:
        yield f"scaling from {state.have} to {state.want} pods"
    children = _changed_children(state, found)
    if children:
        yield f"changes of {children}"
    roll = found.rolling.status
    if roll is not None and state.view is not None:
        yield f"{roll['total'] - roll['updated']} of {roll['total']} pods have an older revision"
    yield from (event.message for event in found.replacing.events)
    if found.release.waits:
        yield "the operator upgrade"


def _of_cluster(state: ClusterState, found: Findings) -> Iterator[str]:
    for write in found.encryption.certificates:
        if not write.trusted:
            yield f"the labels and annotations of the Secret {write.secret}"
        elif write not in plan_renewals(state):
            yield f"new certificates in the Secret {write.secret}"
    if plan_descriptions(state):
        yield "new weights or zones of members"
    if plan_policy(state) is not None:
        yield "a new policy"
    # The leader continues a split that has started, so only a new one is held back.
    if (
        found.splitting.status
        and state.view
        and state.view.partitions.total < state.spec.partitions
    ):
        yield f"the split to {state.spec.partitions} partitions"
    if found.declaring.pending:
        yield "a change of items"
    if plan_claims(state):
        yield "resizing volumes"


def _changed_children(state: ClusterState, found: Findings) -> str:
    """List the children that would be written or deleted, ignoring the replica count."""
    replicas, mode = state.have or state.want, found.encryption.mode
    seen = state.observed.stateful_set
    falls_back = seen is not None and seen.falls_back
    actions, _ = plan_children(state, replicas, found.release, mode, falls_back=falls_back)
    named = [
        f"{action.child['kind']} {action.child['metadata']['name']}"
        if isinstance(action, ApplyChild)
        else f"{action.kind} {action.object_name}"
        for action in actions
    ]
    return ", ".join(named)
