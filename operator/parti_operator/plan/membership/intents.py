"""Set the members' desired intents, and restore the previous ones afterwards. Pure.

The other planning modules only state which intent each member should have now. This module compares
that with the cluster, and records in `status.intents` what the operator set and what was set
before. So a user's drain or cordon is kept, and a restarted operator can withdraw its own.

The record is written one pass before the intent, so every intent that we may have set is recorded.
In that pass no drain is lifted. So a roll ends one drain and begins the next in the same pass, and
the leader does not first fill the returned pod with partitions that have already moved.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace

from parti_operator.actions import SetIntent
from parti_operator.observed import Intent, MemberSeen, Role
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

    A pass that removes members changes no other intent.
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
        if intent is not Intent.REMOVE and _is_removal_final(state, member, known):
            record, intent = known, None
        if record is not None:
            records.append(record)
        if intent is not None and record == known:
            actions.append(SetIntent(member.member_id, intent, _expected(state, intent)))
        elif intent is Intent.DRAIN:
            drain_follows = True
    if drain_follows:
        actions = [action for action in actions if not _lifts_drain(state, action)]
    return IntentPlan(tuple(records), _allowed(state, actions, may_remove=may_remove))


def _lifts_drain(state: ClusterState, action: SetIntent) -> bool:
    return state.members[action.member_id].intent is Intent.DRAIN and not action.destructive


def _is_removal_final(state: ClusterState, member: MemberSeen, known: IntentRecord | None) -> bool:
    """Return whether the operator has removed this learner, and its pod is about to end.

    Withdrawing such removals could give votes to several members that lose their pods and disks.
    """
    if known is None or known.intent is not Intent.REMOVE or member.role is not Role.LEARNER:
        return False
    ordinal = state.ordinal(member)
    return ordinal >= state.have or (ordinal in state.pods and state.pods[ordinal].deleting)


def _allowed(
    state: ClusterState, actions: Sequence[SetIntent], *, may_remove: bool
) -> tuple[SetIntent, ...]:
    """Return the reversible changes, weakest first; else the removals of learners or of one voter.

    The order uncordons members before others are drained towards them. Each removal changes the
    config index, so only the first has it as a precondition; if that fails, the others do not run.
    """
    mild = sorted((a for a in actions if not a.destructive), key=lambda a: _strength(a.intent))
    voters = {m.member_id: m for m in state.members.values() if m.role is Role.VOTER}
    vote_is_leaving = any(voter.intent is Intent.REMOVE for voter in voters.values())
    if mild or vote_is_leaving or not may_remove:
        return tuple(mild)
    removals = [action for action in actions if action.member_id not in voters] or actions[:1]
    return (*removals[:1], *(replace(action, expected_config_index=0) for action in removals[1:]))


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
