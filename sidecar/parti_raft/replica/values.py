"""Values that go in and out of a replica, and its limits."""

from collections.abc import Hashable, Iterator, Sequence
from enum import Enum
from typing import Protocol

import msgspec

from parti_raft.confchange import ConfChange
from parti_raft.types import ConfState, Entry, HardState, LogIndex, Message, Snapshot, Term

Tag = Hashable


class Drop(Enum):
    """Why a command was not executed."""

    NOT_LEADER = "this member is not the leader"
    REFUSED = "the leader takes no commands now"
    OVERWRITTEN = "another leader's entry took its place"
    OVERLOADED = "too many commands wait"
    TOO_LARGE = "the command is larger than an entry may be"


class StateMachine(Protocol):
    """What the log drives; deterministic, the same on every member."""

    def apply(self, index: LogIndex, commands: Sequence[bytes]) -> Sequence[object]:
        """Apply one entry's commands; return a value for each."""
        ...

    def configured(self, index: LogIndex, change: ConfChange, conf: ConfState) -> None:
        """Take note of a membership change that was applied."""
        ...

    def freeze(self) -> Iterator[bytes]:
        """Return a point-in-time snapshot as lazily encoded chunks.

        Encoding one chunk must take well under a millisecond, and freezing not much longer.
        """
        ...

    def restore(self, index: LogIndex, data: bytes) -> None:
        """Replace the whole state."""
        ...


class ReplicaLimits(msgspec.Struct, frozen=True):
    """Bounds of one replica; ticks are the driver's, sizes in bytes."""

    election_ticks: int = 10
    heartbeat_ticks: int = 2
    command_bytes_max: int = 4 << 20
    # The size limit of a log entry; a single larger command gets an entry of its own.
    entry_bytes_max: int = 256 << 10
    entry_commands_max: int = 4_096
    # The most entries that this leader has proposed and not yet applied.
    entries_in_flight_max: int = 3
    waiting_commands_max: int = 65_536
    waiting_bytes_max: int = 32 << 20
    reads_waiting_max: int = 65_536
    read_ticks_max: int = 20  # An unanswered read index request is abandoned after this many ticks.
    message_bytes_max: int = 1 << 20
    messages_in_flight_max: int = 256
    bytes_in_flight_max: int = 16 << 20
    uncommitted_bytes_max: int = 64 << 20
    snapshot_every_entries: int = 10_000
    snapshot_every_bytes: int = 16 << 20
    # Snapshot chunks encoded per tick, which takes a few milliseconds at most.
    snapshot_chunks_per_slice: int = 8
    snapshot_offered_ticks: int = 40  # How long a finished snapshot is kept for lagging members.
    keep_entries: int = 2_000  # Log entries kept after compaction for members that lag slightly.
    keep_bytes: int = 16 << 20  # size limit for the entries of `keep_entries`
    # Log entries kept after compaction if an active member still needs them.
    lagging_entries: int = 20_000
    lagging_bytes: int = 64 << 20  # size limit for the entries of `lagging_entries`


class PersistJob(msgspec.Struct, eq=False):
    """One durable write. `responses` and `commit_notes` take effect only once it is on disk."""

    hard_state: HardState | None = None
    entries: tuple[Entry, ...] = ()
    snapshot: Snapshot | None = None
    compact_to: LogIndex = LogIndex(0)
    installed: bool = False  # the snapshot came from the leader
    responses: list[Message] = msgspec.field(default_factory=list)
    commit_notes: list[HardState] = msgspec.field(default_factory=list)


class ReplicaOutput(msgspec.Struct):
    """The output of `Replica.poll`: disk jobs, messages, and the outcomes of commands and reads."""

    jobs: list[PersistJob] = msgspec.field(default_factory=list)
    messages: list[Message] = msgspec.field(default_factory=list)
    applied: list[tuple[Tag, object]] = msgspec.field(default_factory=list)
    dropped: list[tuple[Tag, Drop]] = msgspec.field(default_factory=list)
    unknown: list[Tag] = msgspec.field(default_factory=list)
    reads: list[tuple[Tag, LogIndex]] = msgspec.field(default_factory=list)
    reads_dropped: list[Tag] = msgspec.field(default_factory=list)


class RestoredState(msgspec.Struct, frozen=True):
    """What was on disk when the process started."""

    hard_state: HardState = HardState()
    snapshot: Snapshot = Snapshot()
    floor_index: LogIndex = LogIndex(0)
    floor_term: Term = Term(0)
    entries: Sequence[Entry] = ()
