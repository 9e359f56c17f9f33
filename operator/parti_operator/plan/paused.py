"""What the operator would do if it were not paused, in words for a person. Pure."""

from __future__ import annotations

from collections.abc import Iterator

from parti_operator.actions import ApplyChild
from parti_operator.plan.cluster_state import Look
from parti_operator.plan.encryption import plan_renewals
from parti_operator.plan.findings import Findings
from parti_operator.plan.member_facts import plan_descriptions, plan_policy
from parti_operator.plan.objects import plan_children, plan_claims


def held_back(look: Look, found: Findings) -> str:
    """Everything that waits for the end of the pause; "" if nothing does."""
    return "; ".join((*_of_pods(look, found), *_of_cluster(look, found)))


def _of_pods(look: Look, found: Findings) -> Iterator[str]:
    if found.quorum.actions:
        yield "the order for a new quorum"
    if not look.exists:
        yield "the cluster has not begun"
    if look.have != look.want:
        yield f"{look.have} pods are to become {look.want}"
    children = _changed_children(look, found)
    if children:
        yield f"changes of {children}"
    roll = found.rolling.status
    if roll is not None and look.view is not None:
        yield f"{roll['total'] - roll['updated']} of {roll['total']} pods have an older revision"
    yield from (event.message for event in found.replacing.events)
    if found.release.waits:
        yield "the upgrade that came with the operator"


def _of_cluster(look: Look, found: Findings) -> Iterator[str]:
    for write in found.encryption.certificates:
        if write not in plan_renewals(look):
            yield f"new certificates in the Secret {write.secret}"
    if plan_descriptions(look):
        yield "new weights or zones of members"
    if plan_policy(look) is not None:
        yield "a new policy"
    # A split that has begun is the leader's work, and goes on.
    if found.splitting.status and look.view and look.view.partitions.total < look.spec.partitions:
        yield f"the split to {look.spec.partitions} partitions"
    if found.declaring.pending:
        yield "a change of items"
    if plan_claims(look):
        yield "volumes are to grow"


def _changed_children(look: Look, found: Findings) -> str:
    """Besides the number of pods, which is told by itself."""
    replicas, mode = look.have or look.want, found.encryption.mode
    actions, _ = plan_children(look, replicas, found.release, mode)
    named = [
        f"{action.child['kind']} {action.child['metadata']['name']}"
        if isinstance(action, ApplyChild)
        else f"{action.kind} {action.object_name}"
        for action in actions
    ]
    return ", ".join(named)
