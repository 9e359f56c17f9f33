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
from parti_operator.plan.bootstrap import plan_bootstrap
from parti_operator.plan.cluster_state import Look, is_set
from parti_operator.plan.conditions import is_silence_short, pause_text, was_paused
from parti_operator.plan.config_maps import plan_unread
from parti_operator.plan.encryption import plan_encryption, plan_renewals
from parti_operator.plan.event_texts import events_of, lasting_of
from parti_operator.plan.findings import Findings
from parti_operator.plan.intents import IntentPlan, plan_intents
from parti_operator.plan.items import Declaring, plan_items
from parti_operator.plan.member_facts import plan_descriptions, plan_policy
from parti_operator.plan.objects import (
    needed_children,
    plan_children,
    plan_claims,
    plan_unused_claims,
)
from parti_operator.plan.paused import held_back
from parti_operator.plan.progress import STALL_MS_MIN, hold
from parti_operator.plan.quorum import plan_quorum
from parti_operator.plan.records import read_records
from parti_operator.plan.release import BEGUN, BEGUN_ILL, holds, plan_release, turn_begun
from parti_operator.plan.replacing import plan_replacing
from parti_operator.plan.rolling import plan_rolling
from parti_operator.plan.rollout_order import Place
from parti_operator.plan.scaling import plan_scaling
from parti_operator.plan.splitting import plan_splitting
from parti_operator.plan.status import status_of
from parti_operator.plan.values import Occurrence, Plan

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
    look = Look(observed, now_ms)
    found = _find(look)
    if observed.deleting or look.spec.paused or found.refused is not None:
        return _hands_off(look, found)
    return _act(look, found)


def _find(look: Look) -> Findings:
    scaling, encryption = plan_scaling(look), plan_encryption(look)
    going_down = bool(look.leaving) or look.have > look.want
    return Findings(
        conflicts=_conflicts(look, encryption.mode),
        bootstrapping=plan_bootstrap(look),
        quorum=plan_quorum(look),
        scaling=scaling,
        rolling=plan_rolling(look, scaling_down=look.exists and going_down),
        replacing=plan_replacing(look),
        release=plan_release(look, encryption),
        splitting=plan_splitting(look),
        declaring=plan_items(look),
        asked=tuple(read_records(look.status).values()),
        encryption=encryption,
    )


def _conflicts(look: Look, tls_mode: str) -> str:
    """Names that no child of this spec needs are free: people write NetworkPolicies themselves."""
    if not look.observed.foreign:
        return ""
    needed = needed_children(look, tls_mode)
    taken = [key for key in look.observed.foreign if key in needed]
    if not taken:
        return ""
    found = ", ".join(f"{key.kind} {key.name}" for key in taken)
    fields = [field for key in taken if (field := _naming_field(look, key))]
    advice = f"; choose another name by {', '.join(fields)}" if fields else ""
    return f"belongs to somebody else and is not taken over: {found}{advice}"


def _naming_field(look: Look, key: ChildKey) -> str:
    """By which field of the spec the child can be called otherwise."""
    if key.kind == "Service" and key.name != look.spec.child_names.service:
        return ""
    return _NAMING_FIELDS.get(key.kind, "")


# --- plans without actions


def _hands_off(look: Look, found: Findings) -> Plan:
    """The status goes on being told, and nobody stays drained for a change that does not go on."""
    intents = _given_back(look, found)
    held = replace(
        found,
        scaling=replace(found.scaling, status=hold(look.status.get("scaling")), stalled=""),
        rolling=replace(found.rolling, status=hold(look.status.get("roll")), stalled=""),
        quorum=replace(found.quorum, record=look.status.get("forcedQuorum")),
        bootstrapping=replace(found.bootstrapping, record=look.status.get("bootstrap")),
        declaring=Declaring(look.status.get("items")),
        asked=intents.records,
        held=held_back(look, found) if look.spec.paused and found.refused is None else "",
    )
    events = list(lasting_of(look))
    if found.bootstrapping.refused:
        events.extend(found.bootstrapping.events)
    if found.conflicts:
        events.append(Occurrence(EventReason.NAME_CONFLICT, found.conflicts, warning=True))
    if look.spec.paused and not was_paused(look.status):
        events.append(Occurrence(EventReason.PAUSED, pause_text(held)))
    # A pause or a conflict of names may last longer than a certificate lives.
    needed = plan_renewals(look) if look.spec.paused else found.encryption.certificates
    certificates = () if look.observed.deleting else needed
    settled = IDLE_MS if look.view is not None else UNSETTLED_MS
    return Plan(
        (*certificates, *intents.actions),
        status_of(look, held),
        tuple(events),
        STEP_MS if intents.actions else settled,
        place=_place_held(look),
    )


def _given_back(look: Look, found: Findings) -> IntentPlan:
    """Members serve again as people want them to; of a cluster that ends nobody asks anything."""
    if look.observed.deleting:
        return IntentPlan(found.asked, ())
    return plan_intents(look, {}, may_remove=False)


# --- plans with actions


def _act(look: Look, found: Findings) -> Plan:
    tls_mode = found.encryption.mode
    children, said = plan_children(look, found.scaling.replicas, found.release, tls_mode)
    policy = plan_policy(look)
    told = (*((policy,) if policy is not None else ()), *plan_descriptions(look))
    shrinking = any(action.destructive for action in children)
    taking = () if shrinking else _taking(found)
    quiet = not (shrinking or taking or told)
    intents = plan_intents(look, _wanted(found), may_remove=quiet)
    transfer = (found.scaling.transfer or found.rolling.transfer) if quiet else None
    clearing = _clear_override(look, found)
    actions: tuple[Action, ...] = (
        *found.quorum.actions,
        *found.encryption.certificates,
        *children,
        *found.bootstrapping.actions,
        *told,
        *intents.actions,
        *((transfer,) if transfer is not None else ()),
        *taking,
        *plan_claims(look),
        *plan_unused_claims(look),
        *clearing,
        *plan_unread(look),
        *found.declaring.actions,
    )
    if not actions and found.progressing is None and not found.encryption.pods_stay:
        actions = found.splitting.actions
    found = replace(found, asked=intents.records, writing=bool(children))
    if clearing:
        found = _not_over_yet(look, found)
    allowed = _until_live_is_needed(look, actions)
    status = status_of(look, found)
    return Plan(
        actions=allowed,
        status=status,
        events=(*said, *events_of(look, found, actions)),
        requeue_after_ms=_requeue_after_ms(look, found, status, acting=bool(actions)),
        look_closer=len(allowed) < len(actions),
        place=_place(look, found, status),
    )


def _taking(found: Findings) -> tuple[Action, ...]:
    """The one thing that takes a pod or a disk away now."""
    if found.quorum.actions or found.bootstrapping.actions:
        return ()
    if found.replacing.actions:
        return found.replacing.actions
    return (found.rolling.replace,) if found.rolling.replace is not None else ()


def _wanted(found: Findings) -> Mapping[int, Intent]:
    """A member that two concerns speak of leaves or is replaced rather than rolled."""
    return {**found.rolling.wanted, **found.scaling.wanted, **found.replacing.wanted}


def _clear_override(look: Look, found: Findings) -> tuple[ClearAnnotation, ...]:
    """An override holds for the change it was given for, not for the next one."""
    key = names.SKIP_DRAIN_CHECK_ANNOTATION
    over = found.scaling.finished or found.rolling.finished
    if key not in look.observed.annotations or not over or found.progressing is not None:
        return ()
    return (ClearAnnotation(key, look.observed.annotations[key]),)


def _not_over_yet(look: Look, found: Findings) -> Findings:
    """The change ends when its override is gone, too: taking that away may have to be repeated."""
    scaling = replace(found.scaling, status=look.status.get("scaling"), events=())
    rolling = replace(found.rolling, status=look.status.get("roll"), events=())
    return replace(found, scaling=scaling, rolling=rolling)


def _until_live_is_needed(look: Look, actions: tuple[Action, ...]) -> tuple[Action, ...]:
    """Nothing is destroyed on the word of a cache."""
    if look.observed.live:
        return actions
    first = next((i for i, action in enumerate(actions) if action.destructive), len(actions))
    return actions[:first]


# --- turns


def _place(look: Look, found: Findings, status: Mapping[str, Any]) -> Place:
    """Others wait for this cluster as long as its turn goes on; for one that was ill before, only
    while its roll does.
    """
    release = found.release
    begun = release.begun and not (release.turn == BEGUN_ILL and _stands_still(look, found))
    # What the API server refuses is known only from the status that was written after it.
    degraded = any(holds(each, ConditionType.DEGRADED) for each in (look.status, status))
    return Place(
        waits=release.waits,
        begun=begun,
        canary=is_set(look.observed.labels, names.CANARY_LABEL),
        ready=holds(status, ConditionType.READY),
        stalled=begun and (degraded or _is_ill_for_long(look, status)),
    )


def _place_held(look: Look) -> Place:
    """Nothing is changed, so its turn does not end by itself: those who wait are told for whom."""
    begun = turn_begun(look) == BEGUN and not look.observed.deleting
    return Place(begun=begun, stalled=begun)


def _is_ill_for_long(look: Look, status: Mapping[str, Any]) -> bool:
    """Also without a degradation: no worker attaches to the new sidecars, say."""
    [row] = (row for row in status["conditions"] if row["type"] == ConditionType.READY)
    return row["status"] != "True" and look.since_ms(row["lastTransitionTime"]) >= STALL_MS_MIN


def _stands_still(look: Look, found: Findings) -> bool:
    """Or nobody leads who could go on."""
    return bool(found.rolling.stalled) or (look.view is None and not is_silence_short(look))


# --- time


def _requeue_after_ms(
    look: Look, found: Findings, status: Mapping[str, Any], *, acting: bool
) -> int:
    if any(status.get(record) != look.status.get(record) for record in _RECORDS):
        return AGAIN_MS
    if acting or found.progressing is not None or found.quorum.record is not None:
        return STEP_MS
    if not look.exists or look.view is None or look.view.partitions.unsplit:
        return STEP_MS
    joined = all(map(look.has_joined, range(look.want)))
    # The sidecars tell nobody when partitions begin to move: what has changed may go on changing.
    rests = not (look.view.partitions.moving or found.encryption.waits or found.splitting.status)
    settled = joined and rests and status == look.status
    return IDLE_MS if settled else UNSETTLED_MS
