"""The effects that a member asks its driver to perform after a batch of events.

The driver passes jobs to the disk in order, delivers outcomes to their waiters, then sends frames
and snapshots. Nothing in `frames` depends on a job of the same batch being durable: the replica
holds such messages back.
"""

from collections.abc import Hashable

import msgspec

from parti_raft.replica.values import PersistJob
from parti_raft.types import Message
from parti_shard.errors import Failure
from parti_shard.ids import LogIndex, MemberId, PartitionId
from parti_shard.levels import FIRST_LEVEL


class PeerFrame(msgspec.Struct):
    """The encoded messages for one peer from one call of `Member.poll`."""

    raft: list[bytes] = msgspec.field(default_factory=list)
    session: list[bytes] = msgspec.field(default_factory=list)
    notices: int = 0  # how many of `raft` only tell a commit index that no request waits for

    @property
    def may_wait(self) -> bool:
        """Whether the driver may hold this frame briefly, to send it with the peer's next one."""
        return self.notices == len(self.raft) and not self.session


class Event(msgspec.Struct, frozen=True):
    """An event for the driver to log. Events are rare, never one per message."""

    name: str
    details: dict[str, object]
    is_warning: bool = False


class Effects(msgspec.Struct):
    """The output of one `Member.poll`: disk jobs, frames, request outcomes and notifications."""

    jobs: list[PersistJob] = msgspec.field(default_factory=list)
    frames: dict[MemberId, PeerFrame] = msgspec.field(default_factory=dict)
    snapshots: list[Message] = msgspec.field(default_factory=list)
    applied: list[tuple[Hashable, object]] = msgspec.field(default_factory=list)
    failed: list[tuple[Hashable, Failure]] = msgspec.field(default_factory=list)
    reads: list[tuple[Hashable, LogIndex]] = msgspec.field(default_factory=list)
    store_changed: bool = False  # the key-value store's revision changed
    locks_changed: list[bytes] = msgspec.field(default_factory=list)
    changed: list[PartitionId] = msgspec.field(default_factory=list)
    events: list[Event] = msgspec.field(default_factory=list)
    members_gone: list[MemberId] = msgspec.field(default_factory=list)
    removed: bool = False  # this member was removed from the cluster
    level: int = FIRST_LEVEL  # The highest format level of any data that `jobs` writes to disk.

    def frame(self, member: MemberId) -> PeerFrame:
        """Return the frame for `member`, creating it if needed."""
        frame = self.frames.get(member)
        if frame is None:
            frame = self.frames[member] = PeerFrame()
        return frame
