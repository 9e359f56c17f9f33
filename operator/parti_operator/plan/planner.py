"""The plan: asks every concern, lets one disruption at a time through, and puts all in order. Pure.

The order of actions: the quorum, what pods need, the beginning, what the cluster is told, intents
and leadership, then what takes something away, and last what may fail for reasons outside. The
quorum comes first because children may be refused for as long as it takes a person to look: an
order for a new quorum must not wait for that, and even less outlive the loss that it was given for.

A disruption is what takes a vote, a pod or a disk away. At most one is in a plan; the gravest
trouble goes first, and the others wait for the look that follows.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from typing import Any

from parti_operator import names
from parti_operator.actions import Action, ClearAnnotation
from parti_operator.names import ConditionType, EventReason
from parti_operator.observed import ChildKey, Intent, Observed
from parti_operator.plan.membership.bootstrap import plan_bootstrap
from parti_operator.plan.membership.intents import IntentPlan, plan_intents
from parti_operator.plan.membership.quorum import plan_quorum
from parti_operator.plan.membership.replacing import plan_replacing
from parti_operator.plan.membership.scaling import plan_scaling
from parti_operator.plan.model.cluster_state import ClusterState, is_set
from parti_operator.plan.model.progress import STALL_MS_MIN, hold
from parti_operator.plan.model.records import read_records
from parti_operator.plan.model.rollout_order import RolloutState
from parti_operator.plan.model.values import Event, Plan
from parti_operator.plan.rollout.config_maps import plan_unread
from parti_operator.plan.rollout.encryption import plan_encryption, plan_renewals
from parti_operator.plan.rollout.objects import (
    needed_children,
    plan_children,
    plan_claims,
    plan_unused_claims,
)
from parti_operator.plan.rollout.release import (
    BEGUN,
    BEGUN_UNREADY,
    holds,
    plan_release,
    slot_marker,
)
from parti_operator.plan.rollout.rolling import plan_rolling
from parti_operator.plan.settings.items import Declaring, plan_items
from parti_operator.plan.settings.member_facts import plan_descriptions, plan_policy
from parti_operator.plan.settings.splitting import plan_splitting
from parti_operator.plan.status.conditions import is_silence_short, pause_text, was_paused
from parti_operator.plan.status.event_texts import events_of, warning_events
from parti_operator.plan.status.fields import status_of
from parti_operator.plan.status.findings import Findings
from parti_operator.plan.status.paused import held_back

AGAIN_MS = 100  # a record was written, the action it is for comes next
STEP_MS = 1_000  # something goes on that the next step waits for
UNSETTLED_MS = 5_000
IDLE_MS = 60_000
_NAMING_FIELDS = {
    "Service": "spec.names.service",
    "PodDisruptionBudget": "spec.names.disruptionBudget",
    "NetworkPolicy": "spec.names.networkPolicy",
    "PodMonitor": "spec.names.podMonitor",
}
# Parts of the status that an action waits for: they are written in a pass before it.
_RECORDS = ("clusterID", "bootstrap", "intents", "forcedQuorum", "items")


def plan(observed: Observed, now_ms: int) -> Plan:
    """What to do, what to say, and when to look again."""
    state = ClusterState(observed, now_ms)
    found = _find(state)
    if observed.deleting or state.spec.paused or found.refused is not None:
        return _plan_without_changes(state, found)
    return _act(state, found)


def _find(state: ClusterState) -> Findings:
    scaling, encryption = plan_scaling(state), plan_encryption(state)
    going_down = bool(state.leaving) or state.have > state.want
    return Findings(
        conflicts=_conflicts(state, encryption.mode),
        bootstrapping=plan_bootstrap(state),
        quorum=plan_quorum(state),
        scaling=scaling,
        rolling=plan_rolling(state, scaling_down=state.exists and going_down),
        replacing=plan_replacing(state),
        release=plan_release(state, encryption),
        splitting=plan_splitting(state),
        declaring=plan_items(state),
        asked=tuple(read_records(state.status).values()),
        encryption=encryption,
    )


def _conflicts(state: ClusterState, tls_mode: str) -> str:
    """Names that no child of this spec needs are free: people write NetworkPolicies themselves."""
    if not state.observed.foreign:
        return ""
    needed = needed_children(state, tls_mode)
    taken = [key for key in state.observed.foreign if key in needed]
    if not taken:
        return ""
    found = ", ".join(f"{key.kind} {key.name}" for key in taken)
    fields = [field for key in taken if (field := _naming_field(state, key))]
    advice = f"; choose another name by {', '.join(fields)}" if fields else ""
    return f"belongs to somebody else and is not taken over: {found}{advice}"


def _naming_field(state: ClusterState, key: ChildKey) -> str:
    """By which field of the spec the child can be called otherwise."""
    if key.kind == "Service" and key.name != state.spec.child_names.service:
        return ""
    return _NAMING_FIELDS.get(key.kind, "")


# --- plans without actions


def _plan_without_changes(state: ClusterState, found: Findings) -> Plan:
    """The status goes on being told, and nobody stays drained for a change that does not go on."""
    intents = _withdrawn_intents(state, found)
    held = replace(
        found,
        scaling=replace(found.scaling, status=hold(state.status.get("scaling")), stalled=""),
        rolling=replace(found.rolling, status=hold(state.status.get("roll")), stalled=""),
        quorum=replace(found.quorum, record=state.status.get("forcedQuorum")),
        bootstrapping=replace(found.bootstrapping, record=state.status.get("bootstrap")),
        declaring=Declaring(state.status.get("items")),
        asked=intents.records,
        held=held_back(state, found) if state.spec.paused and found.refused is None else "",
    )
    events = list(warning_events(state))
    if found.bootstrapping.refused:
        events.extend(found.bootstrapping.events)
    if found.conflicts:
        events.append(Event(EventReason.NAME_CONFLICT, found.conflicts, warning=True))
    if state.spec.paused and not was_paused(state.status):
        events.append(Event(EventReason.PAUSED, pause_text(held)))
    # A pause or a conflict of names may last longer than a certificate lives.
    needed = plan_renewals(state) if state.spec.paused else found.encryption.certificates
    certificates = () if state.observed.deleting else needed
    settled = IDLE_MS if state.view is not None else UNSETTLED_MS
    return Plan(
        (*certificates, *intents.actions),
        status_of(state, held),
        tuple(events),
        STEP_MS if intents.actions else settled,
        rollout=_held_rollout_state(state),
    )


def _withdrawn_intents(state: ClusterState, found: Findings) -> IntentPlan:
    """Members serve again as people want them to; of a cluster that ends nobody asks anything."""
    if state.observed.deleting:
        return IntentPlan(found.asked, ())
    return plan_intents(state, {}, may_remove=False)


# --- plans with actions


def _act(state: ClusterState, found: Findings) -> Plan:
    tls_mode = found.encryption.mode
    children, child_events = plan_children(state, found.scaling.replicas, found.release, tls_mode)
    policy = plan_policy(state)
    updates = (*((policy,) if policy is not None else ()), *plan_descriptions(state))
    shrinking = any(action.destructive for action in children)
    disruptions = () if shrinking else _disruptions(found)
    quiet = not (shrinking or disruptions or updates)
    intents = plan_intents(state, _wanted(found), may_remove=quiet)
    transfer = (found.scaling.transfer or found.rolling.transfer) if quiet else None
    clearing = _clear_override(state, found)
    actions: tuple[Action, ...] = (
        *found.quorum.actions,
        *found.encryption.certificates,
        *children,
        *found.bootstrapping.actions,
        *updates,
        *intents.actions,
        *((transfer,) if transfer is not None else ()),
        *disruptions,
        *plan_claims(state),
        *plan_unused_claims(state),
        *clearing,
        *plan_unread(state),
        *found.declaring.actions,
    )
    if not actions and found.progressing is None and not found.encryption.pods_stay:
        actions = found.splitting.actions
    found = replace(found, asked=intents.records, writing=bool(children))
    if clearing:
        found = _keep_in_progress(state, found)
    allowed = _until_live_is_needed(state, actions)
    status = status_of(state, found)
    return Plan(
        actions=allowed,
        status=status,
        events=(*child_events, *events_of(state, found, actions)),
        requeue_after_ms=_requeue_after_ms(state, found, status, acting=bool(actions)),
        needs_live_read=len(allowed) < len(actions),
        rollout=_rollout_state(state, found, status),
    )


def _disruptions(found: Findings) -> tuple[Action, ...]:
    """The one thing that takes a pod or a disk away now."""
    if found.quorum.actions or found.bootstrapping.actions:
        return ()
    if found.replacing.actions:
        return found.replacing.actions
    return (found.rolling.replace,) if found.rolling.replace is not None else ()


def _wanted(found: Findings) -> Mapping[int, Intent]:
    """A member that two concerns speak of leaves or is replaced rather than rolled."""
    return {**found.rolling.wanted, **found.scaling.wanted, **found.replacing.wanted}


def _clear_override(state: ClusterState, found: Findings) -> tuple[ClearAnnotation, ...]:
    """An override holds for the change it was given for, not for the next one."""
    key = names.SKIP_DRAIN_CHECK_ANNOTATION
    over = found.scaling.finished or found.rolling.finished
    if key not in state.observed.annotations or not over or found.progressing is not None:
        return ()
    return (ClearAnnotation(key, state.observed.annotations[key]),)


def _keep_in_progress(state: ClusterState, found: Findings) -> Findings:
    """The change ends when its override is gone, too: taking that away may have to be repeated."""
    scaling = replace(found.scaling, status=state.status.get("scaling"), events=())
    rolling = replace(found.rolling, status=state.status.get("roll"), events=())
    return replace(found, scaling=scaling, rolling=rolling)


def _until_live_is_needed(state: ClusterState, actions: tuple[Action, ...]) -> tuple[Action, ...]:
    """Nothing is destroyed on the word of a cache."""
    if state.observed.live:
        return actions
    first = next((i for i, action in enumerate(actions) if action.destructive), len(actions))
    return actions[:first]


# --- turns


def _rollout_state(state: ClusterState, found: Findings, status: Mapping[str, Any]) -> RolloutState:
    """Others wait for this cluster as long as its turn goes on; for one that was ill before, only
    while its roll does.
    """
    release = found.release
    begun = release.begun and not (release.slot == BEGUN_UNREADY and _is_stalled(state, found))
    # What the API server refuses is known only from the status that was written after it.
    degraded = any(holds(each, ConditionType.DEGRADED) for each in (state.status, status))
    return RolloutState(
        waits=release.waits,
        begun=begun,
        canary=is_set(state.observed.labels, names.CANARY_LABEL),
        ready=holds(status, ConditionType.READY),
        stalled=begun and (degraded or _is_unready_for_long(state, status)),
    )


def _held_rollout_state(state: ClusterState) -> RolloutState:
    """Nothing is changed, so its turn does not end by itself: those who wait are told for whom."""
    begun = slot_marker(state) == BEGUN and not state.observed.deleting
    return RolloutState(begun=begun, stalled=begun)


def _is_unready_for_long(state: ClusterState, status: Mapping[str, Any]) -> bool:
    """Also without a degradation: no worker attaches to the new sidecars, say."""
    [row] = (row for row in status["conditions"] if row["type"] == ConditionType.READY)
    return row["status"] != "True" and state.since_ms(row["lastTransitionTime"]) >= STALL_MS_MIN


def _is_stalled(state: ClusterState, found: Findings) -> bool:
    """Or nobody leads who could go on."""
    return bool(found.rolling.stalled) or (state.view is None and not is_silence_short(state))


# --- time


def _requeue_after_ms(
    state: ClusterState, found: Findings, status: Mapping[str, Any], *, acting: bool
) -> int:
    if any(status.get(record) != state.status.get(record) for record in _RECORDS):
        return AGAIN_MS
    if acting or found.progressing is not None or found.quorum.record is not None:
        return STEP_MS
    if not state.exists or state.view is None or state.view.partitions.unsplit:
        return STEP_MS
    joined = all(map(state.has_joined, range(state.want)))
    # The sidecars tell nobody when partitions begin to move: what has changed may go on changing.
    rests = not (state.view.partitions.moving or found.encryption.waits or found.splitting.status)
    settled = joined and rests and status == state.status
    return IDLE_MS if settled else UNSETTLED_MS
