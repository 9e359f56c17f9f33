"""Read-only summaries of a member's state for probes, pages, metrics and the admin API."""

from collections.abc import Iterable

from parti_shard.ids import MemberId, WorkerId
from parti_shard.member.member import Member
from parti_shard.owner.departure import Departure, Liveness
from parti_shard.owner.loading import Loading
from parti_shard.state_machine.commands import Intent


def raft_role(member: Member) -> str:
    """Return the name of the Raft role; a non-voter is always reported as a learner."""
    if member.me not in member.voters:
        return "learner"
    return member.replica.raw.role.name.lower().replace("_", "-")


def member_state(member: Member) -> str:
    """Return "joining", "draining" or "ready"."""
    record = member.table.members.get(member.me)
    # A session left from an earlier run of the process does not make the member ready.
    if record is None or not member.session.session:
        return "joining"
    return "draining" if member.draining or record.intent >= Intent.DRAIN else "ready"


def why_not_ready(member: Member | None, now_ms: int) -> tuple[str, ...]:
    """Return the reasons why the member is not ready for traffic; empty if it is."""
    if member is None:
        return ("in no cluster yet: bootstrap this member or let it join one",)
    missing = []
    if not member.table.partitions:
        missing.append("the table has not arrived yet")
    if not member.session.session:
        missing.append("no session is open")
    elif not member.session.holder.is_live(now_ms):
        missing.append("the lease is not live: no leader has confirmed it lately")
    if missing and member.disk.is_stalled:
        missing.append("the disk is stalled")
    if member.draining:
        missing.append("draining")
    return tuple(missing)


def misses_worker(member: Member) -> bool:
    """Return whether a worker was attached before but none is now. Some members never have one.

    The table tells about the time before this process started.
    """
    record = member.table.members.get(member.me)
    has_owned = record and not record.router_only and record.name in member.table.owner_names
    had_worker = member.router.stats.workers_attached > 0 or bool(has_owned)
    return had_worker and not member.router.worker_attached


def departure_of(
    member: Member | None,
    worker: WorkerId,
    liveness: Liveness,
    reason: str,
    unread: Iterable[int] = (),
) -> Departure:
    """Describe a worker that goes away now. Call this before the router detaches it.

    Its end is expected if it is replaced or has announced its stop, or if its member is draining.
    A silent worker is lost even then.
    """
    loading = None if member is None or member.draining else member.router.worker_loading(worker)
    is_lost, loading = loading is not None, loading or Loading()
    if liveness is Liveness.SILENT:
        is_lost, loading = True, loading.without_calls()
    return Departure(
        liveness=liveness, reason=reason, is_lost=is_lost, loading=loading, unread=frozenset(unread)
    )


def is_ready(member: Member, each: MemberId) -> bool:
    """Return whether member `each` has a session and a worker; only the leader knows about others.

    A member's last report outlives the member, so it counts only for the session that sent it.
    """
    heard = member.last_report(each)
    session = member.table.members[each].session
    return bool(session) and heard is not None and heard.session == session and heard.worker_ready
