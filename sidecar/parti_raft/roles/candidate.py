"""A candidate or pre-candidate: it counts votes, and steps down for a leader of its term.

The two differ only in which responses they count: a candidate ignores late responses to its
pre-vote.
"""

from parti_raft.core import Core
from parti_raft.errors import DropReason, ProposalDropped
from parti_raft.quorum import VoteResult
from parti_raft.roles.elections import Campaign, campaign, learn_commit
from parti_raft.roles.follower import Handler, on_append, on_heartbeat, on_snapshot
from parti_raft.roles.replication import broadcast_append
from parti_raft.types import NO_MEMBER, Message, MessageType, Role


def on_propose(_core: Core, _message: Message) -> None:
    """Drop the proposal: there is no leader during an election."""
    raise ProposalDropped(DropReason.NO_LEADER)


def on_vote_response(core: Core, message: Message) -> None:
    """Count a vote response, and act once the election is won or lost."""
    if learn_commit(core, message):
        # A configuration change is committed, so the voters differ: abandon this election.
        core.become_follower(core.term, NO_MEMBER)
        return
    core.tracker.record_vote(message.sender, granted=not message.reject)
    result = core.tracker.tally_votes()
    if result is VoteResult.LOST:
        core.become_follower(core.term, NO_MEMBER)
    elif result is VoteResult.WON:
        if core.role is Role.PRE_CANDIDATE:
            campaign(core, Campaign.ELECTION)
        else:
            if not core.is_invited and len(core.tracker.configuration.all_voters) > 1:
                core.takeovers += 1
            core.become_leader()
            broadcast_append(core)


def _stepping_down(handler: Handler) -> Handler:
    def step_down(core: Core, message: Message) -> None:
        core.become_follower(message.term, message.sender)
        handler(core, message)

    return step_down


_BOTH: dict[MessageType, Handler] = {
    MessageType.PROP: on_propose,
    MessageType.APP: _stepping_down(on_append),
    MessageType.HEARTBEAT: _stepping_down(on_heartbeat),
    MessageType.SNAP: _stepping_down(on_snapshot),
}
CANDIDATE_HANDLERS: dict[MessageType, Handler] = {**_BOTH, MessageType.VOTE_RESP: on_vote_response}
PRE_CANDIDATE_HANDLERS: dict[MessageType, Handler] = {
    **_BOTH,
    MessageType.PRE_VOTE_RESP: on_vote_response,
}
