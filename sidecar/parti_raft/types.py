"""Raft's value types: identifiers, log entries, messages, states.

Everything here is a plain value. Terms, indexes and member ids are integers; 0 means "none"
for each of them. Names follow the Raft paper (Ongaro & Ousterhout 2014, extended version) and
the etcd-io/raft v3.7 semantics that the conformance scripts pin.
"""

from typing import NewType

import msgspec

from parti_raft.enums import EntryType as EntryType  # noqa: PLC0414 - re-exported
from parti_raft.enums import MessageType as MessageType  # noqa: PLC0414 - re-exported
from parti_raft.enums import Role as Role  # noqa: PLC0414 - re-exported

MemberId = NewType("MemberId", int)
Term = NewType("Term", int)
LogIndex = NewType("LogIndex", int)

NO_MEMBER = MemberId(0)

# Local targets of messages in the asynchronous storage form: never on the wire.
APPEND_THREAD = MemberId((1 << 64) - 1)
APPLY_THREAD = MemberId((1 << 64) - 2)


class Entry(msgspec.Struct, frozen=True):
    """One log entry; `data` holds a batch of commands or an encoded configuration change."""

    term: Term
    index: LogIndex
    type: EntryType = EntryType.NORMAL
    data: bytes = b""


class HardState(msgspec.Struct, frozen=True):
    """What must be on disk before a vote or an append is answered."""

    term: Term = Term(0)
    vote: MemberId = NO_MEMBER
    commit: LogIndex = LogIndex(0)


class SoftState(msgspec.Struct, frozen=True):
    """Volatile role of a member, useful for logging and metrics."""

    leader: MemberId = NO_MEMBER
    role: Role = Role.FOLLOWER


class ConfState(msgspec.Struct, frozen=True):
    """The active membership: joint while `voters_outgoing` is not empty."""

    voters: tuple[MemberId, ...] = ()
    voters_outgoing: tuple[MemberId, ...] = ()
    learners: tuple[MemberId, ...] = ()
    learners_next: tuple[MemberId, ...] = ()
    auto_leave: bool = False


class Snapshot(msgspec.Struct, frozen=True):
    """State machine contents at `index`; index 0 means no snapshot."""

    index: LogIndex = LogIndex(0)
    term: Term = Term(0)
    conf_state: ConfState = ConfState()
    data: bytes = b""


class ReadState(msgspec.Struct, frozen=True):
    """A confirmed read: state applied up to `index` answers the request `context`."""

    index: LogIndex
    context: bytes


class Message(msgspec.Struct):
    """One message between members, or between a member and its own storage."""

    type: MessageType
    to: MemberId = NO_MEMBER
    sender: MemberId = NO_MEMBER
    term: Term = Term(0)
    log_term: Term = Term(0)
    index: LogIndex = LogIndex(0)
    commit: LogIndex = LogIndex(0)
    vote: MemberId = NO_MEMBER
    entries: tuple[Entry, ...] = ()
    snapshot: Snapshot | None = None
    reject: bool = False
    reject_hint: LogIndex = LogIndex(0)
    context: bytes = b""
    responses: list[Message] = msgspec.field(default_factory=list)


class Ready(msgspec.Struct):
    """Work for the driver: persist, then send and apply; `None` and empty mean "nothing new".

    With asynchronous storage writes the same work is also in `messages`, addressed to
    `APPEND_THREAD` and `APPLY_THREAD`, and only those messages must be acted upon.
    """

    soft_state: SoftState | None = None
    hard_state: HardState | None = None
    read_states: tuple[ReadState, ...] = ()
    entries: tuple[Entry, ...] = ()
    snapshot: Snapshot | None = None
    committed_entries: tuple[Entry, ...] = ()
    messages: list[Message] = msgspec.field(default_factory=list)
    must_sync: bool = False
