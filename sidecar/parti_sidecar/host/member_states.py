"""Where a member stands, for probes, pages, metrics and the admin API; nothing here changes it."""

from __future__ import annotations

from parti_shard.ids import MemberId
from parti_shard.member.member import Member
from parti_shard.state_machine.commands import Intent


def raft_role(member: Member) -> str:
    """The role in words; a member without a vote is a learner whatever it does."""
    if member.me not in member.voters:
        return "learner"
    return member.replica.raw.role.name.lower().replace("_", "-")


def member_state(member: Member) -> str:
    """Where a member stands, in one word."""
    record = member.table.members.get(member.me)
    if record is None or not member.session.session:  # what an earlier run opened is not its own
        return "joining"
    return "draining" if member.draining or record.intent >= Intent.DRAIN else "ready"


def ready_missing(member: Member | None, now_ms: int) -> tuple[str, ...]:
    """Why traffic should not come, if it should not."""
    if member is None:
        return ("in no cluster yet: bootstrap this member or let it join one",)
    missing = []
    if not member.table.partitions:
        missing.append("the table has not arrived yet")
    if not member.session.session:
        missing.append("no session is open")
    elif not member.session.holder.is_live(now_ms):
        missing.append("the lease is not live: no leader has confirmed it lately")
    if member.draining:
        missing.append("draining")
    return tuple(missing)


def is_ready(member: Member, each: MemberId) -> bool:
    """Whether `each` has a session and an application now; only the leader knows that of others.

    What a member said last stays known after its death: it counts for the session it was said in.
    """
    heard = member.last_report(each)
    session = member.table.members[each].session
    return bool(session) and heard is not None and heard.session == session and heard.worker_ready
