"""Collect the warnings for `status.warnings`: about the spec and the objects around it. Pure."""

from collections.abc import Iterator

from parti_operator.plan.membership.restoring import restore_warnings
from parti_operator.plan.model.cluster_state import ClusterState
from parti_operator.plan.model.other_policies import policy_warnings
from parti_operator.plan.model.pod_problems import some_of
from parti_operator.plan.settings.member_facts import strategy_warnings
from parti_operator.plan.settings.voter_nodes import shared_node_warnings
from parti_operator.plan.status.bypasses import bypass_warnings
from parti_operator.plan.status.storage_classes import class_warnings
from parti_operator.spec import warnings
from parti_operator.spec.server_rules import server_warnings


def spec_warnings(state: ClusterState) -> list[str]:
    """Return all warnings for the status."""
    return [
        *warnings(state.spec),
        *server_warnings(state.spec),
        *restore_warnings(state),
        *shared_node_warnings(state),
        *strategy_warnings(state),
        *class_warnings(state),
        *_of_deleted_claims(state),
        *bypass_warnings(state),
        *policy_warnings(state),
        *_of_secrets(state),
        *state.observed.failed_reads,
    ]


def _of_deleted_claims(state: ClusterState) -> Iterator[str]:
    """Yield a warning if claims are deleted, and only their running pods still keep them."""
    staying = (pod for pod in state.desired_pods if not pod.deleting)
    claims = (state.claim(pod.ordinal) for pod in staying if state.has_joined(pod.ordinal))
    if deleted := [claim.name for claim in claims if claim is not None and claim.deleting]:
        yield (
            f"deleted volume claims last only until their pods stop: {some_of(deleted)}. Make a"
            " backup now. With three or more voters, then delete these pods one at a time, and wait"
            " after each until the cluster has all its voters again. With fewer, restore the backup"
        )


def _of_secrets(state: ClusterState) -> Iterator[str]:
    """Yield a warning for each of the operator's Secrets that another tool has taken."""
    tls = state.observed.tls
    if tls is None or tls.mounted != tls.member.name or state.spec.tls.secret:
        return
    if tls.displaced:
        yield (
            f"another tool has overwritten the Secret {tls.displaced}, so the pods move to"
            f" {tls.member.name}. Restart the pods of senders, and delete pods that stop answering"
        )
    if tls.admin.taken:
        yield (
            f"the Secret {tls.admin.name} belongs to another tool, so the operator issues no"
            " certificate for kubectl parti: give that Secret another name"
        )
