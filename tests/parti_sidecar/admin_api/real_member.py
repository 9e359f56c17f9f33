"""A real member behind a stub sidecar, for the views that read its table and its Raft state."""

from parti_raft.replica.values import RestoredState
from parti_raft.types import ConfState, HardState, Snapshot, Term
from parti_shard.ids import NO_MEMBER
from parti_shard.leases.profile import Profile
from parti_shard.member.member import Member
from parti_shard.member.settings import MemberSettings
from tests.parti_sidecar.stub_sidecar import StubSidecar

PARTITIONS = 8


def real_member(sidecar: StubSidecar) -> Member:
    """A member that has restored the stub's table; the first one leads."""
    assert sidecar.table is not None
    table = sidecar.table
    members = tuple(table.members)
    index = table.applied_index
    snapshot = Snapshot(index, Term(1), ConfState(voters=members[:1]), table.snapshot())
    member = Member(
        sidecar.me,
        MemberSettings(Profile(f"m{sidecar.me}", "")),
        RestoredState(HardState(Term(1), NO_MEMBER, index), snapshot, index, Term(1)),
        random_timeout=lambda low, _high: low,
        nonce=1,
        wall_unix_ms=lambda: 0,
    )
    if sidecar.leader_is == sidecar.me:
        _lead(member)
    return member


def _lead(member: Member) -> None:
    """Let the only voter win its election and commit its first entry, and do no more."""
    member.replica.raw.campaign()
    now_ms = 0
    while not member.is_leader:
        assert now_ms < 10, "no leader"
        for job in member.poll(now_ms).jobs:
            member.persisted(job)
        now_ms += 1
