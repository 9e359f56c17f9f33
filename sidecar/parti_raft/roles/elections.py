"""Campaigns and votes (Raft sections 5.2 and 5.4.1; pre-vote: thesis section 9.6)."""

from enum import Enum

from parti_raft.core import Core
from parti_raft.types import (
    NO_MEMBER,
    EntryType,
    LogIndex,
    MemberId,
    Message,
    MessageType,
    Role,
    Term,
)

# If an election has a winner, the other members hear from it within this time.
SPLIT_VOTE_TICKS = 2

# Marks the vote request of a member that the leader itself asked to take over: voters grant it
# although they have a live leader.
TRANSFER_CONTEXT = b"leadership transfer"

_RESPONSE_TYPES = {
    MessageType.VOTE: MessageType.VOTE_RESP,
    MessageType.PRE_VOTE: MessageType.PRE_VOTE_RESP,
}


class Campaign(Enum):
    """Kinds of campaigns."""

    PRE_ELECTION = "pre-election"
    ELECTION = "election"
    # An election for a leadership transfer skips the pre-vote: the leader asked for it.
    TRANSFER = "transfer"


def start_election(core: Core) -> None:
    """Start a campaign, with a pre-vote if that is enabled."""
    start_campaign(core, Campaign.PRE_ELECTION if core.config.pre_vote else Campaign.ELECTION)


def start_campaign(core: Core, kind: Campaign) -> None:
    """Campaign, unless this member leads already or may not lead.

    With an unapplied configuration change in the committed log, votes would be counted by a
    configuration that is no longer in force: two leaders in one term could follow.
    """
    if core.role is Role.LEADER or not core.promotable or _has_unapplied_conf_change(core):
        return
    campaign(core, kind)


def _has_unapplied_conf_change(core: Core) -> bool:
    log = core.log
    return any(
        entry.type is not EntryType.NORMAL
        for page in log.pages(log.applied + 1, log.committed + 1)
        for entry in page
    )


def campaign(core: Core, kind: Campaign) -> None:
    """Become a (pre-)candidate and request all votes. The self-vote waits for the storage."""
    if kind is Campaign.PRE_ELECTION:
        core.become_pre_candidate()
        request, term = MessageType.PRE_VOTE, Term(core.term + 1)
    else:
        core.become_candidate()
        request, term = MessageType.VOTE, core.term
    core.is_invited = kind is Campaign.TRANSFER
    context = TRANSFER_CONTEXT if kind is Campaign.TRANSFER else b""
    last_index, last_term = core.log.last_index(), core.log.last_term()
    for voter in sorted(core.tracker.configuration.all_voters):
        if voter == core.id:
            core.send(Message(_RESPONSE_TYPES[request], to=voter, term=term))
            continue
        core.send(
            Message(
                request,
                to=voter,
                term=term,
                log_term=last_term,
                index=last_index,
                context=context,
            )
        )


def in_leader_lease(core: Core) -> bool:
    """Return whether a leader was heard from within the minimum election timeout."""
    return (
        core.config.check_quorum
        and core.leader != NO_MEMBER
        and core.election_elapsed < core.config.election_tick
    )


def on_vote_request(core: Core, message: Message) -> None:
    """Grant or refuse a vote or pre-vote of the current (pre-vote: or a later) term.

    Learners vote too: the candidate may know, as this member does not yet, that it was promoted.
    """
    is_pre_vote = message.type is MessageType.PRE_VOTE
    may_vote = (
        core.vote == message.sender
        or (core.vote == NO_MEMBER and core.leader == NO_MEMBER)
        or (is_pre_vote and message.term > core.term)
    )
    if not may_vote or not core.log.is_up_to_date(message.index, message.log_term):
        answer(core, message, core.term, reject=True)
        if core.role is Role.CANDIDATE and not is_pre_vote:
            _end_split_vote(core, message.sender)
        return
    # Use the request's term, not this member's: a pre-candidate drops responses of other terms.
    answer(core, message, message.term, reject=False)
    if not is_pre_vote:
        core.election_elapsed = 0
        core.vote = message.sender


def _end_split_vote(core: Core, other: MemberId) -> None:
    """Shorten the election timeout of one of two candidates that have split the vote.

    The one with the higher id retries soon. Either would do: after their pre-votes, both have logs
    that a majority accepts.
    """
    if core.id > other:
        soon = core.election_elapsed + SPLIT_VOTE_TICKS
        core.election_timeout = min(core.election_timeout, soon)


def answer(core: Core, request: Message, term: Term, *, reject: bool) -> None:
    """Respond to a vote request, including the last entry known to be committed.

    A candidate that does not know that a configuration change is committed campaigns in the old
    configuration. The members that know may be unable to vote for it (their logs are longer) and
    unable to lead (they are no longer voters). Without this hint no leader would ever be elected.
    """
    response = Message(_RESPONSE_TYPES[request.type], to=request.sender, term=term, reject=reject)
    if core.config.votes_tell_commit:
        response.index = LogIndex(core.log.committed)
        response.log_term = core.log.term(response.index) or Term(0)
    core.send(response)


def learn_commit(core: Core, response: Message) -> bool:
    """Adopt a voter's commit index; return whether it commits an unapplied configuration change.

    Committed entries stay committed, so even a late response is valid.
    """
    known = core.log.maybe_commit(response.index, response.log_term)
    return known and _has_unapplied_conf_change(core)
