"""What the page shows of the table; the driver fills it."""

from __future__ import annotations

import msgspec


class MemberRow(msgspec.Struct, frozen=True):
    """A member as people see it."""

    name: str
    member_id: str
    address: str
    role: str  # voter, learner
    is_leader: bool
    state: str  # ready, no worker, draining, no session, ...
    partitions_owned: int


class ClusterPage(msgspec.Struct, frozen=True):
    """What this member knows of its cluster at this moment."""

    cluster_id: str  # empty: not in a cluster yet
    name: str
    state: str
    term: int
    table_index: int
    partitions: int
    partitions_free: int
    partitions_revoking: int
    members: tuple[MemberRow, ...]
