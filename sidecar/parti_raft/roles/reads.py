"""Linearizable reads (Raft thesis, section 6.4): which index must be applied before answering.

A leader answers only after it has committed an entry of its own term, since before that its
commit index may be behind, and only after it has proved that it still leads. The first holds for a
leader that votes alone, too: after a restart it knows no more than the commit index on its disk.
"""

from parti_raft.config import ReadOnlyOption
from parti_raft.core import Core
from parti_raft.errors import DropReason, ReadDropped
from parti_raft.roles.replication import broadcast_heartbeat
from parti_raft.types import NO_MEMBER, LogIndex, Message, MessageType, ReadState


def on_read_index(core: Core, message: Message) -> None:
    """Start confirming a read request, or queue it until this term's first commit."""
    if len(core.pending_reads) + len(core.read_only) >= core.config.max_pending_reads:
        raise ReadDropped(DropReason.READ_LIMIT)
    if not core.committed_in_term:
        core.pending_reads.append(message)
        return
    _confirm(core, message)


def release_pending(core: Core) -> None:
    """Start confirming the reads that waited for this term's first commit."""
    if not core.pending_reads or not core.committed_in_term:
        return
    waiting, core.pending_reads = core.pending_reads, []
    for message in waiting:
        _confirm(core, message)


def on_heartbeat_ack(core: Core, message: Message) -> None:
    """Record a heartbeat response and answer the reads that a quorum has now confirmed."""
    core.read_only.receive_ack(message.sender, message.context)
    for read in core.read_only.take_confirmed(core.tracker.configuration):
        _answer(core, read.request, read.index)


def _confirm(core: Core, message: Message) -> None:
    if core.tracker.is_singleton or core.config.read_only_option is ReadOnlyOption.LEASE_BASED:
        _answer(core, message, core.log.committed)
        return
    core.read_only.add(message, core.log.committed)
    core.read_only.receive_ack(core.id, core.read_only.heartbeat_context())
    # A learner's answer confirms nothing. Every member reads, to renew its lease, so asking all of
    # them would cost the square of their number.
    broadcast_heartbeat(core, voters_only=True)


def _answer(core: Core, request: Message, index: int) -> None:
    if request.sender in (NO_MEMBER, core.id):
        core.read_states.append(ReadState(LogIndex(index), request.context))
        return
    core.send(
        Message(
            MessageType.READ_INDEX_RESP,
            to=request.sender,
            index=LogIndex(index),
            context=request.context,
        )
    )
