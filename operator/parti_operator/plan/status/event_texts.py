"""Collect the Events of one plan. Pure.

Each planning module reports what it started and finished. This module adds the Events that follow
from the spec and the final actions. Those of an action are dropped if it fails.
"""

from collections.abc import Iterator
from dataclasses import replace
from itertools import chain

from parti_operator.actions import (
    Action,
    GrowClaim,
    SetIntent,
    SetPolicy,
    TransferLeader,
)
from parti_operator.names import ConditionType, EventReason
from parti_operator.observed import Intent
from parti_operator.plan.model.cluster_state import ClusterState
from parti_operator.plan.model.pod_problems import LISTED_MAX, failing_pods
from parti_operator.plan.model.values import Event
from parti_operator.plan.status.conditions import is_silence_short, message_of, was_paused
from parti_operator.plan.status.findings import Findings
from parti_operator.plan.status.missing_workers import worker_events
from parti_operator.plan.status.spec_warnings import spec_warnings


def events_of(
    state: ClusterState, found: Findings, actions: tuple[Action, ...]
) -> tuple[Event, ...]:
    """Return all Events of a plan, except those about child objects."""
    events = list(warning_events(state))
    if was_paused(state.status):
        events.append(Event(EventReason.RESUMED, "reconciliation has resumed"))
    is_unreachable = found.quorum.reason in ("LeaderUnreachable", "NobodyAnswers")
    if is_unreachable and not is_silence_short(state):
        events.append(Event(EventReason.LEADER_UNREACHABLE, found.quorum.message, warning=True))
    of_actions = (replace(event, action=a) for a in actions if (event := _of_action(state, a)))
    lost = (Event(EventReason.MEMBER_LOST, t, warning=True) for t in found.replacing.lost)
    parts = (
        found.bootstrapping,
        found.quorum,
        found.scaling,
        found.rolling,
        found.replacing,
        found.splitting,
        found.spreading,
    )
    return (*events, *of_actions, *lost, *chain.from_iterable(part.events for part in parts))


def warning_events(state: ClusterState) -> Iterator[Event]:
    """Yield Events for new spec warnings, newly failing pods and recently lost workers."""
    known = state.status.get("warnings", ())
    for text in spec_warnings(state):
        if text not in known:
            yield Event(EventReason.SPEC_WARNING, text, warning=True)
    reported = message_of(state.status, ConditionType.DEGRADED)
    for pod in failing_pods(state)[:LISTED_MAX]:
        if pod.headline not in reported:
            yield Event(EventReason.POD_FAILING, pod.text, warning=True)
    yield from worker_events(state)


def _of_action(state: ClusterState, action: Action) -> Event | None:
    if isinstance(action, SetPolicy):
        return _of_policy(state, action)
    if isinstance(action, SetIntent) and action.intent is Intent.REMOVE:
        text = f"{state.members[action.member_id].name} leaves the Raft group"
        return Event(EventReason.MEMBER_REMOVED, text)
    if isinstance(action, TransferLeader) and state.leader is not None:
        transferee = state.members[action.to_member_id].name
        text = f"{state.leader.name} hands leadership over to {transferee}"
        return Event(EventReason.LEADER_TRANSFERRED, text)
    if isinstance(action, GrowClaim):
        return Event(EventReason.STORAGE_GROWN, f"{action.claim} grows to {action.size}")
    return None


def _of_policy(state: ClusterState, action: SetPolicy) -> Event:
    voters = action.policy.voters_max
    if voters < state.spec.voters:
        text = f"{state.want} replicas allow {voters} voters, {state.spec.voters} are requested"
        return Event(EventReason.VOTERS_LOWERED, text)
    return Event(EventReason.POLICY_CHANGED, "the policy is updated to match the spec")
