"""Tell a member that is shutting down whether to wait, because of its vote.

The leader decides (`leader/voter_rules.py`). The member sees only its table, where a learner that
lags or is shutting down looks like any other, so its wait needs a deadline.
"""

from parti_raft.types import ConfState
from parti_shard.ids import MemberId
from parti_shard.leader.voter_rules import VOTERS_DESPITE_DEATHS
from parti_shard.senders import is_sender
from parti_shard.state_machine.commands import Intent
from parti_shard.state_machine.table import Table
from parti_shard.state_machine.table_state import Phase


def may_hand_over_vote(me: MemberId, conf: ConfState, table: Table) -> bool:
    """Return whether this member is a voter whose vote the leader may still take away.

    The leader can give the vote to a learner, or reduce the number of voters.
    """
    if me in conf.voters_outgoing:
        return True  # a joint change needs a majority of the old voters until it ends
    if me not in conf.voters:
        return False
    others = {
        member
        for member, record in table.members.items()
        if member != me
        and record.session
        and record.intent is not Intent.REMOVE
        and not is_sender(record.name)
    }
    if not others.isdisjoint(conf.learners):
        return True
    # Without a learner, the leader can only reduce the number of voters. That helps if the voters
    # that stay are one short of a majority.
    voters, staying = len(conf.voters), len(others.intersection(conf.voters))
    return voters != VOTERS_DESPITE_DEATHS and 0 < staying == voters // 2


def is_vote_needed(me: MemberId, conf: ConfState, table: Table) -> bool:
    """Return whether the other voters with a session are no majority without this member."""
    others = set(table.sessions.values()) - {me}
    return any(
        me in voters and 2 * len(others.intersection(voters)) <= len(voters)
        for voters in (conf.voters, conf.voters_outgoing)
    )


def has_handovers(table: Table) -> bool:
    """Return whether any partition is being handed over, or is about to be."""
    return bool(table.announced) or Phase.REVOKING in table.phase
