"""The cluster data that the live page displays; the driver fills it in."""

import msgspec


class MemberRow(msgspec.Struct, frozen=True):
    """One row of the page's member table."""

    name: str
    member_id: str
    address: str
    role: str  # voter, learner
    is_leader: bool
    state: str  # ready, no worker, draining, no session, ...
    partitions_owned: int
    has_session: bool = True
    intent: str = ""  # cordon, drain or remove


class PinRow(msgspec.Struct, frozen=True):
    """A partition that is pinned to `member`. Its `owner` may be another member, or empty."""

    partition: int
    member: str
    owner: str


class ClusterPage(msgspec.Struct, frozen=True):
    """A snapshot of the cluster as this member sees it."""

    cluster_id: str  # empty: not in a cluster yet
    name: str
    state: str  # of this member
    term: int
    table_index: int
    partitions: int
    partitions_free: int
    partitions_revoking: int
    members: tuple[MemberRow, ...]
    pins: tuple[PinRow, ...] = ()
