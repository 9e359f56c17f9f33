"""Set the members' desired intents, and restore the previous ones afterwards. Pure.

The other planning modules only state which intent each member should have now. This module compares
that with the cluster, and records in `status.intents` what the operator set and what was set
before. So a user's drain or cordon is kept, and a restarted operator can withdraw its own.

The record is written one pass before the intent, so every intent that we may have set is recorded.
In that pass no drain is lifted. So a roll ends one drain and begins the next in the same pass, and
the leader does not first fill the returned pod with partitions that have already moved.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from parti_operator.actions import SetIntent
from parti_operator.observed import Intent, MemberSeen
from parti_operator.plan.model.cluster_state import ClusterState
from parti_operator.plan.model.records import IntentRecord, read_records

_STRENGTH = (Intent.NONE, Intent.CORDON, Intent.DRAIN, Intent.REMOVE)


@dataclass(frozen=True, slots=True)
class IntentPlan:
    """The planned cordons, drains and removals of members: the records to write to the status, and
    the actions whose records are already stored.
    """

    records: tuple[IntentRecord, ...]
    actions: tuple[SetIntent, ...]


def plan_intents(
    state: ClusterState, wanted: Mapping[int, Intent], *, may_remove: bool
) -> IntentPlan:
    """Plan the records and actions that lead to `wanted`. Without a leader, keep all records.

    A removal is the only intent change in its pass, and only one member is removed at a time.
    """
    recorded = read_records(state.status)
    if state.view is None:
        return IntentPlan(tuple(recorded.values()), ())
    records: list[IntentRecord] = []
    actions: list[SetIntent] = []
    drain_follows = False
    for member in sorted(state.members.values(), key=lambda m: m.member_id):
        known = recorded.get(member.member_id)
        record, intent = _decide(member, known, wanted.get(member.member_id, Intent.NONE))
        if record is not None:
            records.append(record)
        if intent is not None and record == known:
            actions.append(SetIntent(member.member_id, intent, _expected(state, intent)))
        elif intent is Intent.DRAIN:
            drain_follows = True
    if drain_follows:
        actions = [action for action in actions if not _lifts_drain(state, action)]
    return IntentPlan(tuple(records), _one_removal(state, actions, may_remove=may_remove))


def _lifts_drain(state: ClusterState, action: SetIntent) -> bool:
    return state.members[action.member_id].intent is Intent.DRAIN and not action.destructive


def _one_removal(
    state: ClusterState, actions: Sequence[SetIntent], *, may_remove: bool
) -> tuple[SetIntent, ...]:
    """Return the reversible changes, weakest first; if there are none, at most one removal.

    The order uncordons members before others are drained towards them.
    """
    mild = sorted((a for a in actions if not a.destructive), key=lambda a: _strength(a.intent))
    under_way = any(member.intent is Intent.REMOVE for member in state.members.values())
    if mild or under_way or not may_remove:
        return tuple(mild)
    return tuple(actions[:1])


def _decide(
    member: MemberSeen, known: IntentRecord | None, wanted: Intent
) -> tuple[IntentRecord | None, Intent | None]:
    """Return the member's new record and the intent to set, either of which may be None.

    An intent no stronger than our recorded one may be ours, since a change may be in flight or
    lost. A stronger intent was set by a user or the leader.
    """
    ours = known is not None and _strength(member.intent) <= _strength(known.intent)
    before = known.before if known is not None else member.intent
    if member.intent is Intent.NONE:
        # The operator never weakens a cordon or drain, so a user has cleared it: restore nothing
        # later.
        before = Intent.NONE
    if wanted is Intent.NONE:
        return (known, before) if ours and member.intent is not before else (None, None)
    foreign_and_stronger = not ours and _strength(member.intent) > _strength(wanted)
    if member.intent is wanted or foreign_and_stronger:
        return known, None
    strongest = max(wanted, known.intent if known is not None else wanted, key=_strength)
    return IntentRecord(member.member_id, strongest, before), wanted


def _expected(state: ClusterState, intent: Intent) -> int:
    """Return the config index as a precondition for a removal, or 0 for other intents."""
    assert state.view is not None, "intents are planned only with a leader"
    return state.view.config_index if intent is Intent.REMOVE else 0


def _strength(intent: Intent) -> int:
    return _STRENGTH.index(intent)
